//! The shop's customer requests and how its services handle them: the call graph behind all generated traces.
//!
//! ```text
//!  browser ─► storefront ─┬─► catalog ──► PostgreSQL, Redis
//!                         ├─► search ──► OpenSearch
//!                         ├─► recommendation ──► embeddings, catalog
//!                         ├─► inventory ──► PostgreSQL
//!                         ├─► cart ──► Redis, catalog
//!                         └─► checkout ─┬─► cart, inventory, shipping ──► carrier
//!                                       ├─► payment ──► Cardgate (the card network)
//!  Cardgate's webhook ─► payment        └─► topic "orders" ~► fulfilment ──► inventory, shipping
//!                            └─► topic "payments" ~► checkout      └─► topic "shipments" ~► notification ──► mail
//! ```
//!
//! Faults occur at fixed places, so that queries have something to find: cards are declined, Cardgate times out and is
//! retried, stock runs out, caches miss, a long order history is a slow query, the canary of catalog fetches each price
//! separately (N+1), the canary of fulfilment fails on some orders. Customers see an error when OpenSearch has no
//! memory for a query, and when that history takes too long.

use crate::assortment::{FLAGS, PRODUCTS, Product, SEARCHES};
use crate::calls::{Failure, Outcome, Provider};
use crate::exceptions;
use crate::recorder::{Kind, MICROS, MILLIS, Message, Recorder, SECONDS};
use crate::scenarios::Fault;
use crate::seeded_rng::SeededRng;
use crate::shop::{Library, Service};
use crate::statements::{self, Statement};

/// Ids are derived from a span's number; these offsets keep the kinds of id distinct.
const SESSION: u32 = 1 << 24;
const ORDER: u32 = 2 << 24;
const PAYMENT: u32 = 3 << 24;

const CARDGATE: Provider = Provider::new("api.cardgate.example", "/v2/charges");
const CARRIER_RATES: Provider = Provider::new("api.parcelpost.example", "/v2/rates");
const CARRIER_LABELS: Provider = Provider::new("api.parcelpost.example", "/v2/parcels");
const FRAUD_CHECK: Provider = Provider::new("api.riskscore.example", "/v1/fraud");
const MAIL: Provider = Provider::new("api.postbox.example", "/v3/messages");

/// An entry point of the shop, where a trace begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Entry {
    Product,
    Category,
    Search,
    AddToCart,
    ViewCart,
    PlaceOrder,
    History,
    Webhook,
}

impl Entry {
    pub(crate) fn draw(rng: &mut SeededRng) -> Self {
        match rng.below(100) {
            0..30 => Self::Product,
            30..44 => Self::Category,
            44..60 => Self::Search,
            60..71 => Self::AddToCart,
            71..79 => Self::ViewCart,
            79..90 => Self::PlaceOrder,
            90..94 => Self::History,
            _ => Self::Webhook,
        }
    }

    pub(crate) fn record(self, run: &mut Recorder<'_>) {
        match self {
            Self::Product => product_page(run),
            Self::Category => category_page(run),
            Self::Search => search(run),
            Self::AddToCart => add_to_cart(run),
            Self::ViewCart => view_cart(run),
            Self::PlaceOrder => place_order(run),
            Self::History => order_history(run),
            Self::Webhook => payment_webhook(run),
        }
    }
}

/// Records a customer's request, with a session id and sometimes a user id.
fn customer(run: &mut Recorder<'_>, call: (&str, &str, &str), body: impl FnOnce(&mut Recorder<'_>) -> Outcome) {
    run.visit(Service::Storefront, call, None, |run| {
        let number = run.number();
        run.unique("session.id", SESSION + number);
        if run
            .rollout
            .is_some_and(|(_, visit)| visit.fault == Some(Fault::HeavyCustomer))
        {
            run.text("user.id", "u-004711");
        } else if run.rng.happens(600) {
            let user = format!("u-{:06}", run.rng.below(200_000));
            run.text("user.id", &user);
        }
        let (flag, is_on) = (run.rng.pick(&FLAGS), run.rng.happens(500));
        run.flag(&format!("app.flag.{flag}"), is_on);
        run.redis("GET", "session:?", |run| run.flag("app.cache.hit", true));
        body(run)
    });
}

fn render(run: &mut Recorder<'_>, page: &str) {
    run.step("render", 6 * MILLIS, |run| {
        run.text("app.page.template", page);
        let bytes = 18_000 + run.rng.below(60_000);
        run.int("app.page.bytes", bytes);
    });
}

fn product_page(run: &mut Recorder<'_>) {
    let product = &PRODUCTS[run.rng.index(PRODUCTS.len())];
    let path = format!("/products/{}", product.slug);
    customer(run, ("GET", "/products/{slug}", &path), |run| {
        let is_discontinued = run.rng.happens(30);
        let mut found = Ok(());
        run.concurrently(3, |run, branch| match branch {
            0 => found = get_product(run, product, is_discontinued),
            1 => {
                let _ = run.grpc(
                    Service::Inventory,
                    "shop.inventory.v1.Inventory/GetAvailability",
                    |run| {
                        run.text("app.product.sku", product.sku);
                        run.sql(&statements::STOCK, 3);
                        Ok(())
                    },
                );
            }
            // Recommendations are optional: their failure does not fail the page.
            _ => drop(similar_products(run, product)),
        });
        found?;
        render(run, "product.html");
        Ok(())
    });
}

fn get_product(run: &mut Recorder<'_>, product: &Product, is_discontinued: bool) -> Outcome {
    run.grpc(Service::Catalog, "shop.catalog.v1.Catalog/GetProduct", |run| {
        run.text("app.product.sku", product.sku);
        let key = "product:?";
        if !is_discontinued && run.is_cached(key, 900) {
            return Ok(());
        }
        run.sql(&statements::PRODUCT, u64::from(!is_discontinued));
        if is_discontinued {
            return Err(Failure::NotFound);
        }
        run.sql(&statements::PRICE, 1);
        run.redis("SETEX", key, |_| ());
        Ok(())
    })
}

fn get_products(run: &mut Recorder<'_>, count: u64) -> Outcome {
    run.grpc(Service::Catalog, "shop.catalog.v1.Catalog/ListProducts", |run| {
        run.int("app.products.count", count);
        run.redis("MGET", "product:? product:? ...", |run| run.flag("app.cache.hit", true));
        Ok(())
    })
}

fn similar_products(run: &mut Recorder<'_>, product: &Product) -> Outcome {
    let path = format!("/v1/similar/{}", product.sku);
    run.http(Service::Recommendation, ("GET", "/v1/similar/{sku}", &path), |run| {
        if !run.is_cached("similar:?", 750) {
            let is_refused = run.rng.happens(120);
            run.step("rank candidates", 9 * MILLIS, |run| {
                let candidates = 50 + run.rng.below(400);
                run.int("app.recommendation.candidates", candidates);
                run.text("app.recommendation.model", "two-tower-2026-11");
                let score = 0.5 + run.rng.below(5_000) as f64 / 10_000.0;
                run.double("app.recommendation.score", score);
                if is_refused {
                    run.throw(&exceptions::MODEL_UNAVAILABLE);
                    return Err(Failure::Internal);
                }
                Ok(())
            })?;
        }
        get_products(run, 8)
    })
}

fn category_page(run: &mut Recorder<'_>) {
    let category = PRODUCTS[run.rng.index(PRODUCTS.len())].category;
    let page = 1 + run.rng.below(3);
    let path = format!("/categories/{category}?page={page}");
    customer(run, ("GET", "/categories/{slug}", &path), |run| {
        run.grpc(Service::Catalog, "shop.catalog.v1.Catalog/ListCategory", |run| {
            let products = 12 + run.rng.below(13);
            run.text("app.category", category);
            run.int("app.products.count", products);
            run.sql(&statements::PRODUCTS_OF_CATEGORY, products);
            if run.pod().is_canary || run.fault() == Some(Fault::QueryPerProduct) {
                for _ in 0..products {
                    run.sql(&statements::PRICE, 1);
                    run.elapse(30 * MICROS);
                }
            } else {
                run.sql(&statements::PRICES, products);
            }
            Ok(())
        })?;
        render(run, "category.html");
        Ok(())
    });
}

fn search(run: &mut Recorder<'_>) {
    let words = run.rng.pick(&SEARCHES);
    let query = words.replace(' ', "+");
    customer(run, ("GET", "/search", &format!("/search?q={query}")), |run| {
        let (mut hits, is_refused) = (0, run.rng.happens(50));
        run.http(Service::Search, ("GET", "/v1/products", &format!("/v1/products?q={query}&size=24")), |run| {
            run.text("app.search.words", words);
            run.span(Library::HttpClient, Kind::Client, "search products", |run| {
                run.text("db.system.name", "opensearch");
                run.text("db.operation.name", "search");
                run.text("db.collection.name", "products");
                run.text(
                    "db.query.text",
                    r#"{"query":{"multi_match":{"query":"?","fields":["title^3","description"],"fuzziness":"AUTO"}},"size":24}"#,
                );
                run.text("server.address", "opensearch.shop.internal");
                run.int("server.port", 9200);
                run.elapse(22 * MILLIS);
                if is_refused {
                    run.throw(&exceptions::SEARCH_REFUSED);
                    return;
                }
                hits = run.rng.below(25);
                run.int("db.response.returned_rows", hits);
            });
            if is_refused {
                return Err(Failure::Internal);
            }
            run.step("rank hits", 700 * MICROS, |run| run.int("app.search.hits", hits));
            Ok(())
        })?;
        if hits > 0 {
            get_products(run, hits)?;
        }
        render(run, "search.html");
        Ok(())
    });
}

fn add_to_cart(run: &mut Recorder<'_>) {
    let product = &PRODUCTS[run.rng.index(PRODUCTS.len())];
    customer(run, ("POST", "/cart/items", "/cart/items"), |run| {
        run.grpc(Service::Cart, "shop.cart.v1.Cart/AddItem", |run| {
            run.text("app.product.sku", product.sku);
            let quantity = 1 + run.rng.below(3);
            run.int("app.cart.quantity", quantity);
            run.redis("HGETALL", "cart:?", |_| ());
            get_product(run, product, false)?;
            run.redis("HSET", "cart:? ? ?", |_| ());
            run.redis("EXPIRE", "cart:? 1209600", |_| ());
            Ok(())
        })
    });
}

fn view_cart(run: &mut Recorder<'_>) {
    customer(run, ("GET", "/cart", "/cart"), |run| {
        let items = 1 + run.rng.below(5);
        get_cart(run, items)?;
        render(run, "cart.html");
        Ok(())
    });
}

fn get_cart(run: &mut Recorder<'_>, items: u64) -> Outcome {
    run.grpc(Service::Cart, "shop.cart.v1.Cart/GetCart", |run| {
        run.int("app.cart.items", items);
        if run.rng.happens(25) {
            run.redis("HGETALL", "cart:?", |run| {
                run.wait(250 * MILLIS);
                run.throw(&exceptions::CART_CACHE_TIMEOUT);
            });
        }
        run.redis("HGETALL", "cart:?", |_| ());
        get_products(run, items)
    })
}

fn place_order(run: &mut Recorder<'_>) {
    customer(run, ("POST", "/checkout", "/checkout"), |run| {
        run.grpc(Service::Checkout, "shop.checkout.v1.Checkout/PlaceOrder", |run| {
            let items: Vec<&Product> = (0..1 + run.rng.below(4))
                .map(|_| &PRODUCTS[run.rng.index(PRODUCTS.len())])
                .collect();
            let total: u64 = items.iter().map(|product| product.cents).sum();
            let skus: Vec<&str> = items.iter().map(|product| product.sku).collect();
            let order = ORDER + run.number();
            run.unique("app.order.id", order);
            run.double("app.order.total", total as f64 / 100.0);
            run.list("app.order.skus", &skus);
            let (country, postcode) =
                run.rng
                    .pick(&[("DE", "10115"), ("DE", "80331"), ("NL", "1012"), ("FR", "69002")]);
            run.map("app.order.destination", &[("country", country), ("postcode", postcode)]);

            get_cart(run, items.len() as u64)?;
            let is_sold_out = run.rng.happens(40);
            let mut reserved = Ok(());
            run.concurrently(2, |run, branch| match branch {
                0 => reserved = change_stock(run, "Reserve", &statements::RESERVE, items.len(), is_sold_out),
                _ => drop(shipping_quote(run, country)),
            });
            reserved?;
            faults_of_order(run);
            if let Err(failure) = charge(run, total) {
                change_stock(run, "Release", &statements::RELEASE, items.len(), false)?;
                return Err(failure);
            }
            run.sql(&statements::ADD_ORDER, 1);
            run.sql(&statements::ADD_LINES, items.len() as u64);
            run.publish("orders", "order-?", |run, message| {
                fulfil(run, message, order, items.len())
            });
            if run.fault() == Some(Fault::SendTwice) {
                run.publish("orders", "order-?", |_, _| ());
            }
            run.grpc(Service::Cart, "shop.cart.v1.Cart/EmptyCart", |run| {
                run.redis("DEL", "cart:?", |_| ());
                Ok(())
            })
        })
    });
}

/// Extra calls that a faulty release of checkout makes before it charges.
fn faults_of_order(run: &mut Recorder<'_>) {
    match run.fault() {
        Some(Fault::MoreQueries) => (0..37).for_each(|_| run.sql(&statements::PRICE, 1)),
        Some(Fault::NewCall) => run.provider(FRAUD_CHECK, |run| run.elapse(60 * MILLIS)),
        Some(Fault::ChargeTwice) => {
            let _ = run.grpc(Service::Payment, "shop.payment.v1.Payment/Charge", |run| {
                run.wait(2 * SECONDS);
                Err(Failure::Internal)
            });
        }
        _ => {}
    }
}

fn change_stock(
    run: &mut Recorder<'_>,
    method: &str,
    statement: &Statement,
    items: usize,
    is_sold_out: bool,
) -> Outcome {
    run.grpc(
        Service::Inventory,
        &format!("shop.inventory.v1.Inventory/{method}"),
        |run| {
            run.int("app.order.items", items as u64);
            for item in 0..items {
                let is_missing = is_sold_out && item + 1 == items;
                run.sql(statement, u64::from(!is_missing));
                if is_missing {
                    return Err(Failure::OutOfStock);
                }
            }
            Ok(())
        },
    )
}

fn shipping_quote(run: &mut Recorder<'_>, country: &str) -> Outcome {
    run.http(Service::Shipping, ("POST", "/v1/quotes", "/v1/quotes"), |run| {
        run.text("app.shipping.country", country);
        if !run.is_cached("rates:?", 800) {
            run.call_provider(CARRIER_RATES, 85 * MILLIS, 200);
        }
        Ok(())
    })
}

fn charge(run: &mut Recorder<'_>, cents: u64) -> Outcome {
    run.grpc(Service::Payment, "shop.payment.v1.Payment/Charge", |run| {
        let payment = PAYMENT + run.number();
        run.unique("app.payment.id", payment);
        run.double("app.payment.amount", cents as f64 / 100.0);
        let network = run.rng.pick(&["visa", "visa", "mastercard", "mastercard", "amex"]);
        run.text("app.payment.card_network", network);
        let fingerprint = run.rng.next_u64().to_be_bytes();
        run.bytes("app.payment.card_fingerprint", &fingerprint);
        run.sql(&statements::ADD_PAYMENT, 1);
        let outcome = run.step("charge card", 40 * MICROS, |run| {
            let is_declined = run.rng.happens(100);
            if run.rng.happens(30) {
                // A retry with the same idempotency key.
                run.provider(CARDGATE, |run| {
                    run.wait(2 * SECONDS);
                    run.throw(&exceptions::CARDGATE_TIMEOUT);
                });
                run.elapse(100 * MILLIS);
                call_cardgate(run, Some(1), is_declined);
            } else {
                call_cardgate(run, None, is_declined);
            }
            if matches!(run.fault(), Some(Fault::ProviderStatus(500..))) {
                return Err(Failure::Internal);
            }
            if is_declined {
                let declined = &exceptions::DECLINED[run.rng.index(exceptions::DECLINED.len())];
                run.throw(declined);
                return Err(Failure::Declined);
            }
            Ok(())
        });
        run.text(
            "app.payment.state",
            if outcome.is_ok() { "authorised" } else { "declined" },
        );
        run.sql(&statements::SET_PAYMENT, 1);
        outcome
    })
}

fn call_cardgate(run: &mut Recorder<'_>, resend: Option<u64>, is_declined: bool) {
    run.provider(CARDGATE, |run| {
        if let Some(resend) = resend {
            run.int("http.request.resend_count", resend);
        }
        run.elapse(160 * MILLIS);
        run.http_response(if is_declined { 402 } else { 200 });
    });
}

/// Consumes an order soon after it was placed. Some orders have a long consumer lag.
fn fulfil(run: &mut Recorder<'_>, message: Message, order: u32, items: usize) {
    let lag = match run.rng.happens(80) {
        true => run.rng.log_normal(1_200 * MILLIS),
        false => run.rng.log_normal(25 * MILLIS),
    };
    run.consume(Service::Fulfilment, "orders", message, lag, |run| {
        run.unique("app.order.id", order);
        let _ = change_stock(run, "Commit", &statements::RELEASE, items, false);
        if run.pod().is_canary && run.rng.happens(200) {
            run.throw(&exceptions::LABEL_WITHOUT_ADDRESS);
            return;
        }
        let _ = run.http(Service::Shipping, ("POST", "/v1/labels", "/v1/labels"), |run| {
            run.call_provider(CARRIER_LABELS, 140 * MILLIS, 200);
            Ok(())
        });
        run.sql(&statements::ADD_SHIPMENT, 1);
        run.publish("shipments", "order-?", |run, message| run.sent.push(message));
    });
}

fn order_history(run: &mut Recorder<'_>) {
    customer(run, ("GET", "/account/orders", "/account/orders"), |run| {
        run.grpc(Service::Checkout, "shop.checkout.v1.Checkout/ListOrders", |run| {
            // The query takes seconds for a customer with years of orders.
            let (orders, median) = match run.rng.happens(250) {
                true => (50, 1_100 * MILLIS),
                false => (run.rng.below(12), 14 * MILLIS),
            };
            let is_cancelled = orders == 50 && run.rng.happens(300);
            run.sql_in(&statements::HISTORY, median, |run| match is_cancelled {
                true => run.throw(&exceptions::HISTORY_CANCELLED),
                false => run.int("db.response.returned_rows", orders),
            });
            if is_cancelled {
                return Err(Failure::Internal);
            }
            Ok(())
        })?;
        render(run, "orders.html");
        Ok(())
    });
}

fn payment_webhook(run: &mut Recorder<'_>) {
    let call = ("POST", "/webhooks/cardgate", "/webhooks/cardgate");
    run.visit(Service::Payment, call, Some("Cardgate-Webhooks/2.4"), |run| {
        let event = run.rng.pick(&["charge.settled", "charge.settled", "charge.refunded"]);
        run.text("app.webhook.event", event);
        run.step("verify signature", 60 * MICROS, |_| ());
        run.sql(&statements::SET_PAYMENT, 1);
        run.publish("payments", "payment-?", |run, message| {
            let lag = run.rng.log_normal(15 * MILLIS);
            run.consume(Service::Checkout, "payments", message, lag, |run| {
                run.sql(&statements::SET_ORDER, 1)
            });
        });
        Ok(())
    });
}

/// Sends shipment notifications: one trace that consumes a batch of messages and links to the trace of each.
pub(crate) fn notify(run: &mut Recorder<'_>, shipments: &[Message]) {
    let pod = run.shop.pod_of(Service::Notification, run.rng);
    run.span_in(pod, Library::Kafka, Kind::Consumer, "process shipments", |run| {
        run.messaging_attributes("shipments", "process", "process");
        run.text("messaging.consumer.group.name", "notification");
        run.int("messaging.batch.message_count", shipments.len() as u64);
        for shipment in shipments {
            run.link(*shipment);
        }
        run.elapse(100 * MICROS);
        run.concurrently(shipments.len(), |run, _| {
            run.step("send shipment mail", 900 * MICROS, |run| {
                let language = run.rng.pick(&["de", "de", "nl", "fr", "en"]);
                run.text("app.mail.language", language);
                run.text("app.mail.template", "shipment");
                let is_refused = run.rng.happens(30);
                run.call_provider(MAIL, 70 * MILLIS, if is_refused { 503 } else { 202 });
                if is_refused {
                    run.throw(&exceptions::MAIL_REFUSED);
                }
            });
        });
    });
}

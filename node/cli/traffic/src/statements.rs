//! The SQL of the shop's services.

/// A statement as it appears in the service's source code.
#[derive(Debug)]
pub(crate) struct Statement {
    pub(crate) operation: &'static str,
    pub(crate) table: &'static str,
    pub(crate) text: &'static str,
}

const fn select(table: &'static str, text: &'static str) -> Statement {
    statement("SELECT", table, text)
}

const fn statement(operation: &'static str, table: &'static str, text: &'static str) -> Statement {
    Statement { operation, table, text }
}

pub(crate) const PRODUCT: Statement = select(
    "products",
    "SELECT id, sku, slug, title, description, category_id, updated_at FROM products WHERE sku = $1",
);
pub(crate) const PRODUCTS_OF_CATEGORY: Statement = select(
    "products",
    "SELECT p.id, p.sku, p.slug, p.title FROM products p JOIN categories c ON c.id = p.category_id \
     WHERE c.slug = $1 AND p.is_listed ORDER BY p.rank LIMIT $2 OFFSET $3",
);
pub(crate) const PRICE: Statement = select(
    "prices",
    "SELECT amount_cents, currency FROM prices WHERE product_id = $1 AND valid_from <= now() ORDER BY valid_from DESC LIMIT 1",
);
pub(crate) const PRICES: Statement = select(
    "prices",
    "SELECT DISTINCT ON (product_id) product_id, amount_cents, currency FROM prices WHERE product_id = ANY($1) \
     AND valid_from <= now() ORDER BY product_id, valid_from DESC",
);
pub(crate) const STOCK: Statement = select(
    "stock",
    "SELECT warehouse_id, on_hand - reserved AS available FROM stock WHERE sku = $1",
);
pub(crate) const RESERVE: Statement = statement(
    "UPDATE",
    "stock",
    "UPDATE stock SET reserved = reserved + $2 WHERE sku = $1 AND on_hand - reserved >= $2 RETURNING warehouse_id",
);
pub(crate) const RELEASE: Statement = statement(
    "UPDATE",
    "stock",
    "UPDATE stock SET reserved = reserved - $2 WHERE sku = $1",
);
pub(crate) const ADD_PAYMENT: Statement = statement(
    "INSERT",
    "payments",
    "INSERT INTO payments (id, order_id, amount_cents, currency, state) VALUES ($1, $2, $3, $4, 'pending')",
);
pub(crate) const SET_PAYMENT: Statement = statement(
    "UPDATE",
    "payments",
    "UPDATE payments SET state = $2, charge_id = $3, updated_at = now() WHERE id = $1",
);
pub(crate) const ADD_ORDER: Statement = statement(
    "INSERT",
    "orders",
    "INSERT INTO orders (id, customer_id, total_cents, currency, state, placed_at) VALUES ($1, $2, $3, $4, 'placed', now())",
);
pub(crate) const ADD_LINES: Statement = statement(
    "INSERT",
    "order_lines",
    "INSERT INTO order_lines (order_id, sku, quantity, price_cents) SELECT $1, * FROM unnest($2::text[], $3::int[], $4::int[])",
);
pub(crate) const SET_ORDER: Statement = statement(
    "UPDATE",
    "orders",
    "UPDATE orders SET state = $2, updated_at = now() WHERE id = $1",
);
/// Slow: the customer's address has no index, and the pattern begins with a wildcard.
pub(crate) const HISTORY: Statement = select(
    "orders",
    "SELECT o.id, o.placed_at, o.state, o.total_cents, o.currency,\n\
     \x20      count(l.sku) AS lines, max(s.delivered_at) AS delivered_at\n\
     \x20 FROM orders o\n\
     \x20 JOIN order_lines l ON l.order_id = o.id\n\
     \x20 LEFT JOIN shipments s ON s.order_id = o.id\n\
     \x20WHERE o.customer_id = $1 OR lower(o.customer_email) LIKE '%' || lower($2)\n\
     \x20GROUP BY o.id\n\
     \x20ORDER BY o.placed_at DESC\n\
     \x20LIMIT 50",
);
pub(crate) const ADD_SHIPMENT: Statement = statement(
    "INSERT",
    "shipments",
    "INSERT INTO shipments (id, order_id, carrier, tracking_number, label) VALUES ($1, $2, $3, $4, $5)",
);

//! The shop's products, search terms and feature flags.

#[derive(Debug)]
pub(crate) struct Product {
    pub(crate) sku: &'static str,
    pub(crate) slug: &'static str,
    pub(crate) category: &'static str,
    /// The price.
    pub(crate) cents: u64,
}

const fn product(sku: &'static str, slug: &'static str, category: &'static str, cents: u64) -> Product {
    Product {
        sku,
        slug,
        category,
        cents,
    }
}

pub(crate) const PRODUCTS: [Product; 20] = [
    product("KET-1701", "gooseneck-kettle", "kitchen", 7_900),
    product("KET-1704", "stovetop-kettle", "kitchen", 3_450),
    product("GRN-2210", "hand-coffee-grinder", "kitchen", 11_900),
    product("GRN-2230", "electric-coffee-grinder", "kitchen", 18_900),
    product("PAN-3120", "carbon-steel-pan", "kitchen", 6_400),
    product("KNF-3301", "santoku-knife", "kitchen", 12_900),
    product("LMP-4105", "desk-lamp", "lighting", 8_900),
    product("LMP-4110", "floor-lamp", "lighting", 21_900),
    product("BLB-4202", "warm-led-bulb", "lighting", 990),
    product("CHR-5001", "oak-chair", "furniture", 24_900),
    product("TBL-5010", "oak-table", "furniture", 89_000),
    product("SHF-5033", "wall-shelf", "furniture", 5_900),
    product("DSK-5102", "standing-desk", "furniture", 64_900),
    product("BLK-6003", "wool-blanket", "textiles", 9_900),
    product("PLW-6017", "linen-pillow", "textiles", 4_900),
    product("TWL-6104", "bath-towel", "textiles", 2_490),
    product("PLT-7001", "monstera", "plants", 3_900),
    product("PLT-7012", "olive-tree", "plants", 14_900),
    product("POT-7105", "terracotta-pot", "plants", 1_290),
    product("BAG-8009", "canvas-bag", "accessories", 3_200),
];

pub(crate) const SEARCHES: [&str; 10] = [
    "kettle",
    "oak table",
    "lamp",
    "linen",
    "coffee grinder",
    "gift",
    "pan",
    "desk",
    "olive tree",
    "blanket",
];

/// Feature flags that are enabled for some customers.
pub(crate) const FLAGS: [&str; 24] = [
    "one_page_checkout",
    "guest_checkout",
    "pay_later",
    "gift_wrapping",
    "shared_carts",
    "bundle_discounts",
    "member_prices",
    "price_alerts",
    "same_day_delivery",
    "pickup_points",
    "semantic_search",
    "search_suggestions",
    "typo_tolerance",
    "personal_ranking",
    "recently_viewed",
    "back_in_stock_mail",
    "customer_photos",
    "review_summaries",
    "room_preview",
    "lazy_images",
    "dark_mode",
    "new_navigation",
    "chat_support",
    "free_returns",
];

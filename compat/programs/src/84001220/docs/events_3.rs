// docs/guides/events.md:97 of 84001220
fn main() {
use convoke::{App, GroupStart};

let app = App::new("orders")
    .edition(2027)
    .group_formerly("mailer", "mail")
    .group_start("sms", GroupStart::Now)
    .discover();
}

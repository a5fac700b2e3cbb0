//! The settings of earlier releases keep their meaning.

use convoke::{
    Settings,
    config_file::{Reader, Variables},
};

#[test]
fn the_old_key_for_the_size_of_the_inbox_is_read_from_a_file_and_from_a_variable() {
    let none = Variables::new([("PORT", "8080")]);
    let file = Reader::new(&none).toml("[stores]\nmarks_bytes_max = 1048576");
    let settings = Settings::from_reader(file, &none, "127.0.0.1:0").expect("the key is known");
    assert_eq!(settings.stores.inbox_bytes_max, 1 << 20);

    let variables = Variables::new([("CONVOKE_STORES__MARKS_BYTES_MAX", "2 MiB")]);
    assert_eq!(Settings::read(&variables, &[]).expect("the key is known").stores.inbox_bytes_max, 2 << 20);
}

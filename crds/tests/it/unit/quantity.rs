//! Tests of `vivace_crds::quantity`.

//! Text in, numbers out.

use vivace_crds::quantity::{Period, Size};

#[test]
fn periods_add_up_their_units() {
    let seconds = |text: &str| Period::new(text).duration().map(|length| length.as_secs());
    assert_eq!(seconds("0s"), Ok(0));
    assert_eq!(seconds("90m"), Ok(5_400));
    assert_eq!(seconds("1h30m"), Ok(5_400));
    assert_eq!(seconds("1w1d1h1m1s"), Ok(694_861));
    assert_eq!(seconds("14d"), Ok(1_209_600));
    assert_eq!(seconds("2y1d"), seconds("731d"));
    assert_eq!(seconds("999999w"), Ok(604_799_395_200));
    for wrong in ["", "d", "14", "14D", "30m1h", "-1h", "1mo", "99999999999999999999s"] {
        assert!(seconds(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn sizes_are_those_of_kubernetes() {
    let bytes = |text: &str| Size::new(text).bytes();
    assert_eq!(bytes("50Gi"), Ok(50 << 30));
    assert_eq!(bytes("20M"), Ok(20_000_000));
    assert_eq!(bytes("512"), Ok(512));
    assert_eq!(bytes("1.5Ti"), Ok(1_536 << 30));
    assert_eq!(bytes("0.001Ki"), Ok(2));
    for wrong in ["", "Gi", "1.5.1Gi", "5GiB", "999999999999Pi"] {
        assert!(bytes(wrong).is_err(), "{wrong}");
    }
}

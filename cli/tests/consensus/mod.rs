//! `bruit agreed`, `locks`, `voters` and `snapshot`.

mod agent;
mod agreed;
mod snapshot;
mod voters;

#[track_caller]
fn assert_fails((code, text): (i32, String), expected_code: i32, expected_text: &str) {
    assert!(code == expected_code && text.contains(expected_text), "exit code {code}: {text}");
}

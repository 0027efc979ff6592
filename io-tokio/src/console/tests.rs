use super::*;

fn is_allowed(headers: &[(&str, &str)]) -> bool {
    let mut request = Request::post("/console/vitals");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    is_own_pages(&request.body(()).unwrap())
}

#[test]
fn cross_origin_requests_are_refused() {
    const JSON: (&str, &str) = ("content-type", "application/json");
    const HOST: (&str, &str) = ("host", "127.0.0.1:2381");
    assert!(is_allowed(&[HOST, JSON]));
    assert!(is_allowed(&[HOST, JSON, ("origin", "http://127.0.0.1:2381")]));
    assert!(is_allowed(&[HOST, JSON, ("sec-fetch-site", "same-origin")]));
    for refused in [
        &[HOST][..],
        &[HOST, ("content-type", "text/plain")],
        &[HOST, JSON, ("origin", "http://evil.example")],
        &[HOST, JSON, ("origin", "http://127.0.0.1:2382")],
        &[HOST, JSON, ("origin", "null")],
        &[HOST, JSON, ("sec-fetch-site", "cross-site")],
        &[HOST, JSON, ("sec-fetch-site", "same-site")],
        &[HOST, JSON, ("sec-fetch-site", "none")],
    ] {
        assert!(!is_allowed(refused), "{refused:?}");
    }
}

#[test]
fn http2_host_is_taken_from_the_authority() {
    let is_allowed = |origin: &str| {
        let request = Request::post("https://db.example:2381/console/vitals");
        let request = request.header("content-type", "application/json").header("origin", origin);
        is_own_pages(&request.body(()).unwrap())
    };
    assert!(is_allowed("https://db.example:2381"));
    assert!(!is_allowed("https://evil.example:2381") && !is_allowed("https://db.example"));
}

#[test]
fn only_listed_paths_are_served() {
    assert_eq!(find("/console/"), Some(ConsoleRoute::Page));
    assert_eq!(find("/console/vitals"), Some(ConsoleRoute::MemberStatus));
    assert_eq!(find("/console/v3/kv/range"), Some(ConsoleRoute::Call("/v3/kv/range")));
    for unknown in [
        "/console/v3/kv/put",
        "/console/v3/kv/txn",
        "/console/v3/kv/range/",
        "/console/v3beta/kv/range",
        "/console/v3/maintenance/alarm",
        "/console/v3/auth/enable",
        "/console/v3/lease/revoke",
        "/console/../v3/kv/put",
        "/console//v3/kv/range",
        "/v3/kv/range",
    ] {
        assert_eq!(find(unknown), None, "{unknown}");
    }
    assert!(!Console::owns("/consolefoo") && Console::owns("/console"));
}

//! A headless Chromium, controlled through the DevTools protocol.
//!
//! ```text
//! QUORATE_ACCEPT_CHROMIUM=path   use this browser instead of the first on PATH
//! ```

use std::collections::VecDeque;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::{env, fs};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use quorate_test_harness::{look_for, missing};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{self, Message, WebSocket, client::client_with_config};

use super::{DEADLINE, assert_eventually, find_program, wait_for_some};

/// Screenshots are large.
const MESSAGE_BYTES_MAX: usize = 256 << 20;
/// Possible names of the program.
const PROGRAMS: [&str; 4] = ["chromium", "chromium-browser", "google-chrome", "chrome"];

/// A browser with one page, ended when dropped.
pub(crate) struct Browser {
    child: Child,
    socket: WebSocket<TcpStream>,
    session: String,
    calls: u64,
    /// Events that were received but not processed.
    events: VecDeque<Value>,
    _dir: TempDir,
}

impl Browser {
    /// Starts a browser.
    pub(crate) fn start() -> Self {
        let named = env::var_os("QUORATE_ACCEPT_CHROMIUM").map(PathBuf::from);
        let program = look_for(|| named.or_else(|| PROGRAMS.into_iter().find_map(find_program)));
        let Some(program) = program else {
            missing("no Chromium: install Debian's chromium, or name one");
        };
        let dir = TempDir::with_prefix("browser").expect("a temporary directory");
        let child = Command::new(program)
            .args(["--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"])
            .args(["--no-first-run", "--disable-background-networking", "--hide-scrollbars"])
            .args(["--disable-component-update", "--remote-debugging-port=0", "about:blank"])
            .arg(format!("--user-data-dir={}", dir.path().display()))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("the browser runs");
        let (port, path) = debug_endpoint(dir.path());
        let stream = TcpStream::connect(("127.0.0.1", port)).expect("the browser listens");
        stream.set_read_timeout(Some(DEADLINE)).expect("a time above zero");
        let config = WebSocketConfig::default()
            .max_message_size(Some(MESSAGE_BYTES_MAX))
            .max_frame_size(Some(MESSAGE_BYTES_MAX));
        let url = format!("ws://127.0.0.1:{port}{path}");
        let (socket, _) = client_with_config(url, stream, Some(config)).expect("a websocket");
        let events = VecDeque::new();
        let mut browser =
            Self { child, socket, session: String::new(), calls: 0, events, _dir: dir };
        browser.attach();
        browser
    }

    fn attach(&mut self) {
        let page = self.call("Target.createTarget", json!({ "url": "about:blank" }));
        let wanted = json!({ "targetId": page["targetId"], "flatten": true });
        let session = self.call("Target.attachToTarget", wanted);
        session["sessionId"].as_str().expect("a session").clone_into(&mut self.session);
        for domain in ["Page", "Runtime", "Log"] {
            self.call(&format!("{domain}.enable"), json!({}));
        }
    }

    /// Calls a method of the protocol.
    fn call(&mut self, method: &str, params: Value) -> Value {
        self.try_call(method, params).unwrap_or_else(|error| panic!("{method}: {error}"))
    }

    fn try_call(&mut self, method: &str, params: Value) -> Result<Value, Value> {
        self.calls += 1;
        let mut message = json!({ "id": self.calls, "method": method, "params": params });
        if !self.session.is_empty() {
            message["sessionId"] = json!(self.session);
        }
        self.socket.send(Message::text(message.to_string())).expect("the browser listens");
        loop {
            let event = self.receive();
            if event["id"] != json!(self.calls) {
                self.events.push_back(event);
                continue;
            }
            if !event["error"].is_null() {
                return Err(event["error"].clone());
            }
            return Ok(event["result"].clone());
        }
    }

    fn receive(&mut self) -> Value {
        match self.socket.read() {
            Ok(Message::Text(text)) => serde_json::from_str(&text).expect("JSON"),
            Ok(_) => Value::Null,
            Err(tungstenite::Error::Io(error)) => panic!("the browser says nothing: {error}"),
            Err(error) => panic!("the browser is gone: {error}"),
        }
    }

    /// Opens a page.
    pub(crate) fn open(&mut self, url: &str) {
        let answer = self.call("Page.navigate", json!({ "url": url }));
        assert!(answer["errorText"].is_null(), "{url}: {answer}");
        self.wait_until("the page to be there", "document.readyState === 'complete'");
    }

    /// Opens a URL in a page that remembers nothing, as a user who has got it from another one.
    pub(crate) fn open_anew(&mut self, url: &str) {
        self.open("about:blank");
        self.wait_until("the blank page", "location.href === 'about:blank'");
        self.open(url);
    }

    /// Evaluates a JavaScript expression on the page.
    pub(crate) fn eval(&mut self, expression: &str) -> Value {
        self.try_eval(expression).unwrap_or_else(|error| panic!("{expression}: {error}"))
    }

    /// Returns the browser's error if the page could not be asked.
    fn try_eval(&mut self, expression: &str) -> Result<Value, Value> {
        let wanted =
            json!({ "expression": expression, "awaitPromise": true, "returnByValue": true });
        let answer = self.try_call("Runtime.evaluate", wanted)?;
        assert!(answer["exceptionDetails"].is_null(), "{expression}: {answer}");
        Ok(answer["result"]["value"].clone())
    }

    /// Waits until a JavaScript expression is true on the page, which may be replaced meanwhile.
    pub(crate) fn wait_until(&mut self, what: &str, expression: &str) {
        let what = json!(format!("waiting for {what}; the page says: "));
        let shown = format!("(await ({expression})) ? null : {what} + document.body?.innerText");
        let shown = format!("(async () => {shown})()");
        assert_eventually(&Ok(Value::Null), || self.try_eval(&shown));
    }

    /// Waits until the visible text of the selected element contains this text.
    pub(crate) fn wait_for_text(&mut self, selector: &str, text: &str) {
        let place = json!(selector);
        let part = json!(text);
        let claim = format!("document.querySelector({place})?.innerText.includes({part})");
        self.wait_until(&format!("{selector} to say {text:?}"), &claim);
    }

    /// Clicks the first selected element.
    pub(crate) fn press(&mut self, selector: &str) {
        self.eval(&format!("document.querySelector({}).click()", json!(selector)));
    }

    /// Waits for a selected button that contains this text, and clicks it.
    pub(crate) fn press_named(&mut self, selector: &str, text: &str) {
        let place = json!(selector);
        let part = json!(text);
        let found = format!(
            "[...document.querySelectorAll({place})].find((it) => it.innerText.includes({part}))"
        );
        self.wait_until(&format!("{selector} that says {text:?}"), &found);
        self.eval(&format!("{found}.click()"));
    }

    /// Fills in a field.
    pub(crate) fn fill(&mut self, selector: &str, text: &str) {
        let field = format!("document.querySelector({})", json!(selector));
        self.eval(&format!("({field}.focus(), {field}.select())"));
        self.call("Input.insertText", json!({ "text": text }));
    }

    /// Sets the preferred colour scheme, dark or light.
    pub(crate) fn prefer(&mut self, scheme: &str) {
        let feature = json!({ "name": "prefers-color-scheme", "value": scheme });
        self.call("Emulation.setEmulatedMedia", json!({ "features": [feature] }));
    }

    /// Sets the size of the page in points, at a device scale of two.
    pub(crate) fn resize(&mut self, width: u32, height: u32) {
        let size = json!({
            "width": width, "height": height, "deviceScaleFactor": 2, "mobile": false
        });
        self.call("Emulation.setDeviceMetricsOverride", size);
    }

    /// A screenshot of the page, as PNG.
    pub(crate) fn picture(&mut self) -> Vec<u8> {
        let picture = self.call("Page.captureScreenshot", json!({ "format": "png" }));
        let text = picture["data"].as_str().expect("a picture");
        BASE64_STANDARD.decode(text).expect("base64")
    }

    /// Errors on the pages since the last call: exceptions, and violations of security policies.
    /// Refused API calls do not count.
    pub(crate) fn page_errors(&mut self) -> Vec<String> {
        // All earlier events have arrived when this call returns.
        self.eval("0");
        let events = std::mem::take(&mut self.events);
        let is_error = |event: &Value| match event["method"].as_str() {
            Some("Runtime.exceptionThrown") => true,
            Some("Log.entryAdded") => {
                let entry = &event["params"]["entry"];
                entry["level"] == "error" && entry["source"] != "network"
            }
            _ => false,
        };
        events
            .iter()
            .filter(|event| is_error(event))
            .map(|event| event["params"].to_string())
            .collect()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Port and path of the browser's debugging endpoint.
fn debug_endpoint(dir: &Path) -> (u16, String) {
    wait_for_some("the browser to start", || {
        let text = fs::read_to_string(dir.join("DevToolsActivePort")).ok()?;
        let (port, path) = text.trim_end().split_once('\n')?;
        Some((port.parse().expect("a port"), path.to_owned()))
    })
}

/// Saves a screenshot for the documentation if `QUORATE_ACCEPT_PICTURES=1` is set.
pub(crate) fn keep_picture(name: &str, picture: &[u8]) {
    if are_pictures_wanted() {
        let folder = super::round::workspace().join("docs/pictures");
        fs::create_dir_all(&folder).expect("a folder for pictures");
        fs::write(folder.join(name), picture).expect("a picture can be written");
    }
}

/// Whether screenshots are saved.
pub(crate) fn are_pictures_wanted() -> bool {
    env::var_os("QUORATE_ACCEPT_PICTURES").is_some_and(|value| value == "1")
}

#[test]
fn wait_goes_on_when_the_page_is_replaced() {
    let dir = TempDir::with_prefix("pages").unwrap();
    let page = dir.path().join("page.html");
    fs::write(&page, "<body>").unwrap();
    let mut browser = Browser::start();
    browser.open(&format!("file://{}", page.display()));
    // The promise is never kept, so the browser gives up the evaluation when the page goes.
    let leave_for = |name: &str| {
        format!("location.search === '?{name}' || new Promise(() => location.search = '{name}')")
    };
    assert!(browser.try_eval(&leave_for("second")).is_err());
    browser.wait_until("the third page", &leave_for("third"));
    assert_eq!(browser.eval("location.search"), "?third");
}

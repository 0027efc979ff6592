//! The result of a run for other programs, as JUnit XML and as JSON.

use serde_json::json;

/// A distinct failure.
pub(super) struct Case<'a> {
    pub(super) signature: &'a str,
    pub(super) seed: u64,
    /// Number of seeds that fail in this way.
    pub(super) seeds: u64,
    pub(super) is_known: bool,
    pub(super) exit_code: u8,
    pub(super) text: &'a str,
    /// The events that lead to it; empty if two runs differ.
    pub(super) summary: String,
    /// The command that reproduces it.
    pub(super) command: String,
}

/// The result of a run.
pub(super) struct Result<'a> {
    pub(super) seeds: u64,
    /// Those in which an exception has excused an objection, and those with a recovery or a
    /// restore.
    pub(super) excused_seeds: u64,
    pub(super) remedied_seeds: u64,
    pub(super) first_seed: u64,
    pub(super) wall_seconds: u64,
    pub(super) simulated_seconds: u64,
    pub(super) exit_code: u8,
    /// The signal that has ended the run early.
    pub(super) signal: Option<&'a str>,
    pub(super) cases: Vec<Case<'a>>,
}

impl Result<'_> {
    /// One test case for all seeds together, and one for each distinct failure. Known failures are
    /// skipped. The first case has an error if the run was cut short.
    pub(super) fn junit(&self) -> String {
        let known = self.cases.iter().filter(|case| case.is_known).count();
        let tests = 1 + self.cases.len();
        let failures = self.cases.len() - known;
        let Self { seeds, first_seed, wall_seconds, .. } = self;
        let (errors, end) = match self.signal {
            Some(signal) => (1, format!("><error message=\"ended by {signal}\"/></testcase>")),
            None => (0, "/>".to_owned()),
        };
        let mut xml = format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
             <testsuites>\n<testsuite name=\"quorate-sim\" tests=\"{tests}\" \
             failures=\"{failures}\" errors=\"{errors}\" skipped=\"{known}\" \
             time=\"{wall_seconds}\">\n\
             <testcase classname=\"quorate-sim\" name=\"{seeds} seeds from {first_seed}\" \
             time=\"{wall_seconds}\"{end}\n"
        );
        for case in &self.cases {
            let name = escape(case.signature);
            let text = escape(case.text);
            let body = escape(&format!("{}\n\n{}\n", case.summary, case.command));
            let result = match case.is_known {
                true => format!("<skipped message=\"known failure: {text}\"/>"),
                false => {
                    format!("<failure message=\"seed {}: {text}\">{body}</failure>", case.seed)
                }
            };
            xml += &format!(
                "<testcase classname=\"quorate-sim\" name=\"{name}\">{result}</testcase>\n"
            );
        }
        xml + "</testsuite>\n</testsuites>\n"
    }

    pub(super) fn json(&self) -> String {
        let case = |case: &Case<'_>| {
            json!({
                "signature": case.signature,
                "seed": case.seed,
                "seeds": case.seeds,
                "known": case.is_known,
                "exit_code": case.exit_code,
                "text": case.text,
                "summary": case.summary,
                "reproduce": case.command,
            })
        };
        let result = json!({
            "seeds": self.seeds,
            "excused_seeds": self.excused_seeds,
            "remedied_seeds": self.remedied_seeds,
            "first_seed": self.first_seed,
            "wall_seconds": self.wall_seconds,
            "simulated_seconds": self.simulated_seconds,
            "exit_code": self.exit_code,
            "signal": self.signal,
            "failures": self.cases.iter().map(case).collect::<Vec<_>>(),
        });
        format!("{result:#}\n")
    }
}

/// Text for an XML element or attribute. Control characters are not allowed in XML at all.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for char in text.chars() {
        match char {
            '&' => escaped += "&amp;",
            '<' => escaped += "&lt;",
            '>' => escaped += "&gt;",
            '"' => escaped += "&quot;",
            '\n' => escaped += "&#10;",
            char if char.is_control() => escaped.push('?'),
            char => escaped.push(char),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result() -> Result<'static> {
        let case = |signature, is_known| Case {
            signature,
            seed: 17,
            seeds: 2,
            is_known,
            exit_code: 1,
            text: "k=\"<a>\" & \u{1}",
            summary: "first\nsecond".to_owned(),
            command: "quorate-sim replay 17".to_owned(),
        };
        Result {
            seeds: 100,
            excused_seeds: 7,
            remedied_seeds: 9,
            first_seed: 0,
            wall_seconds: 9,
            simulated_seconds: 6_000,
            exit_code: 1,
            signal: None,
            cases: vec![case("new", false), case("old", true)],
        }
    }

    #[test]
    fn junit_has_a_case_for_each_distinct_failure() {
        let xml = result().junit();
        assert!(xml.contains("tests=\"3\" failures=\"1\" errors=\"0\" skipped=\"1\""), "{xml}");
        let failure = "name=\"new\"><failure message=\"seed 17: k=&quot;&lt;a&gt;&quot; &amp; ?\">\
                       first&#10;second&#10;&#10;quorate-sim replay 17&#10;</failure></testcase>";
        assert!(xml.contains(failure), "{xml}");
        assert!(xml.contains("name=\"old\"><skipped message=\"known failure: k="), "{xml}");
    }

    #[test]
    fn json_has_numbers_and_commands() {
        let json: serde_json::Value = serde_json::from_str(&result().json()).unwrap();
        assert_eq!(json["seeds"], 100);
        assert_eq!(json["failures"][0]["reproduce"], "quorate-sim replay 17");
        assert_eq!(json["failures"][1]["known"], true);
    }
}

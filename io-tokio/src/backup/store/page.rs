//! A page of S3's answer to `ListObjectsV2`.
//!
//! A key that another program wrote may have any characters, even ones that XML forbids. It must
//! not hide the other keys, so text that cannot be decoded is taken as it stands.

use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::Event;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::ObjectVisitor;

const NO_LIST: &str = "the server's answer is no list of S3; correct the endpoint";

/// Visits the objects and, with a slash at their end, the folders. Returns the next page's token.
pub(super) fn parse(page: &[u8], visit: ObjectVisitor<'_>) -> Result<Option<String>, &'static str> {
    let page = String::from_utf8_lossy(page);
    let mut reader = Reader::from_str(&page);
    reader.config_mut().allow_dangling_amp = true;
    reader.config_mut().expand_empty_elements = true;
    let mut key = String::new();
    let mut bytes = 0;
    let mut stored_ms = 0;
    let mut token = None;
    let mut is_truncated = false;
    loop {
        match reader.read_event().map_err(|_| NO_LIST)? {
            Event::Start(tag) => {
                let mut text = || -> Result<String, &'static str> {
                    let raw = reader.read_text(tag.name()).map_err(|_| NO_LIST)?;
                    Ok(unescape(&raw).map_or_else(|_| raw.to_string(), String::from))
                };
                match tag.local_name().as_ref() {
                    "Key" | "Prefix" => key = text()?,
                    "Size" => bytes = text()?.trim().parse().map_err(|_| NO_LIST)?,
                    "LastModified" => stored_ms = parse_ms(text()?.trim()).ok_or(NO_LIST)?,
                    "NextContinuationToken" => token = Some(text()?).filter(|it| !it.is_empty()),
                    "IsTruncated" => is_truncated = text()?.trim() == "true",
                    _ => {}
                }
            }
            Event::End(tag) => match tag.local_name().as_ref() {
                "Contents" | "CommonPrefixes" => visit(&key, bytes, stored_ms),
                "ListBucketResult" | "ListObjectsV2Response" => break,
                _ => {}
            },
            Event::Eof => return Err(NO_LIST),
            _ => {}
        }
    }
    // The newest objects come last. Without them, an older state would pass for the newest.
    if is_truncated && token.is_none() {
        return Err("the server lists only the first objects; it must support ListObjectsV2");
    }
    Ok(token)
}

fn parse_ms(text: &str) -> Option<u64> {
    let nanos = OffsetDateTime::parse(text, &Rfc3339).ok()?.unix_timestamp_nanos();
    Some(u64::try_from(nanos / 1_000_000).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_keys_do_not_hide_the_others() {
        let row = |key| {
            let rest = "<Size>7</Size><LastModified>1970-01-01T00:00:01.5Z</LastModified>";
            format!("<Contents><Key>{key}</Key>{rest}<Owner><ID/></Owner></Contents>")
        };
        let rows = ["a//b", "&#x0;", "a & b", "../&lt;\u{1} "].map(row).concat();
        let page = format!(
            "<?xml version=\"1.0\"?><ListBucketResult><Prefix/>{rows}\
             <NextContinuationToken>t&amp;</NextContinuationToken></ListBucketResult>"
        );
        let mut found = Vec::new();
        let mut note = |key: &str, bytes, ms| found.push(format!("{key} {bytes} {ms}"));
        assert_eq!(parse(page.as_bytes(), &mut note), Ok(Some("t&".into())));
        assert_eq!(found, ["a//b 7 1500", "&#x0; 7 1500", "a & b 7 1500", "../<\u{1}  7 1500"]);
    }

    #[test]
    fn folders_are_visited() {
        let page = b"<ListBucketResult><Prefix>p/</Prefix>\
            <CommonPrefixes><Prefix>p/a/</Prefix></CommonPrefixes></ListBucketResult>";
        let mut found = Vec::new();
        assert_eq!(parse(page, &mut |key, _, _| found.push(key.to_owned())), Ok(None));
        assert_eq!(found, ["p/a/"]);
    }

    #[test]
    fn incomplete_lists_are_refused() {
        let without_token = "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>";
        for page in ["", "<html></html>", "<ListBucketResult>", without_token] {
            assert!(parse(page.as_bytes(), &mut |_, _, _| {}).is_err(), "{page}");
        }
    }
}

//! Reads the answers of S3 and STS.

/// The texts of the elements with this name. The answers are too regular to need a parser.
pub(crate) fn elements(xml: &str, name: &str) -> Vec<String> {
    let (start, end) = (format!("<{name}>"), format!("</{name}>"));
    let texts = xml
        .split(&start)
        .skip(1)
        .filter_map(|rest| rest.split_once(&end));
    let entities = [
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&quot;", "\""),
        ("&#34;", "\""),
        ("&apos;", "'"),
        ("&amp;", "&"),
    ];
    let plain = |text: &str| {
        entities
            .iter()
            .fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
    };
    texts.map(|(text, _)| plain(text)).collect()
}

pub(crate) fn element(xml: &str, name: &str) -> Option<String> {
    elements(xml, name).into_iter().next()
}

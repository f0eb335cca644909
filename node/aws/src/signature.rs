//! The credentials of AWS, and Signature Version 4.

use std::time::SystemTime;

use aws_lc_rs::{
    digest::{SHA256, digest},
    hmac,
};
use caxton_capabilities::hex::hex;
use http::Method;
use jiff::Timestamp;
use serde_json::Value;
use url::{Position, Url};
use zeroize::Zeroizing;

pub(super) struct Credentials {
    id: String,
    secret: Zeroizing<String>,
    session: Option<String>,
}

pub(super) struct Scope<'a> {
    pub(super) region: &'a str,
    pub(super) service: &'a str,
    pub(super) at: SystemTime,
}

impl Credentials {
    pub(super) fn temporary(id: String, secret: String, session: String) -> Self {
        Self {
            id,
            secret: secret.into(),
            session: Some(session),
        }
    }

    /// Reads the JSON of `credential_process`, or a shared credentials file: its only profile, or `default`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let json: Option<Value> = serde_json::from_str(text).ok();
        let is_profile = |line: &&str| line.starts_with('[');
        let lines = || text.lines().map(str::trim);
        let has_several = lines().filter(is_profile).count() > 1;
        let field = |in_json: &str, in_profile: &str| {
            if let Some(json) = &json {
                return Some(json.get(in_json)?.as_str()?.to_owned());
            }
            let own = lines()
                .skip_while(|line| has_several && !line.starts_with("[default]"))
                .skip(usize::from(has_several));
            let own = own.take_while(|line| !has_several || !is_profile(line));
            let mut fields = own.filter_map(|line| line.split_once('='));
            let (_, value) =
                fields.find(|(name, _)| name.trim().eq_ignore_ascii_case(in_profile))?;
            Some(value.trim().to_owned())
        };
        let (id, secret) = field("AccessKeyId", "aws_access_key_id")
            .zip(field("SecretAccessKey", "aws_secret_access_key"))
            .ok_or("expected `aws_access_key_id` and `aws_secret_access_key` in the only profile or in `[default]`, or the JSON of `aws configure export-credentials`")?;
        Ok(Self {
            id,
            secret: secret.into(),
            session: field("SessionToken", "aws_session_token").filter(|token| !token.is_empty()),
        })
    }

    /// Adds the headers that authenticate a request. Names are in lower case. The URL MUST be canonical: its query is sorted, and
    /// all but unreserved characters are encoded.
    pub(super) fn sign(
        &self,
        scope: &Scope<'_>,
        method: &Method,
        url: &Url,
        headers: &mut Vec<(&'static str, String)>,
        body: &[u8],
    ) {
        let hash = |bytes: &[u8]| hex(digest(&SHA256, bytes).as_ref());
        let at = Timestamp::try_from(scope.at).unwrap_or_default();
        let (day, time) = (
            at.strftime("%Y%m%d").to_string(),
            at.strftime("%Y%m%dT%H%M%SZ").to_string(),
        );
        headers.push(("x-amz-date", time.clone()));
        let content = hash(body);
        if scope.service == "s3" {
            headers.push(("x-amz-content-sha256", content.clone()));
        }
        headers.extend(
            self.session
                .clone()
                .map(|token| ("x-amz-security-token", token)),
        );
        // The client adds this header itself.
        let host = (
            "host",
            url[Position::BeforeHost..Position::AfterPort].to_owned(),
        );
        let mut signed: Vec<_> = headers.iter().chain([&host]).collect();
        signed.sort();
        let names = Vec::from_iter(signed.iter().map(|(name, _)| *name)).join(";");
        let lines =
            Vec::from_iter(signed.iter().map(|(name, value)| format!("{name}:{value}"))).join("\n");
        let (path, query) = (url.path(), url.query().unwrap_or_default());
        let request = format!("{method}\n{path}\n{query}\n{lines}\n\n{names}\n{content}");
        let parts = [&day, scope.region, scope.service, "aws4_request"];
        let scope = parts.join("/");
        let statement = format!(
            "AWS4-HMAC-SHA256\n{time}\n{scope}\n{}",
            hash(request.as_bytes())
        );
        let first = Zeroizing::new(format!("AWS4{}", *self.secret).into_bytes());
        let signature = parts
            .into_iter()
            .chain([statement.as_str()])
            .fold(first, |key, part| {
                let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes());
                Zeroizing::new(tag.as_ref().to_vec())
            });
        let (id, signature) = (&self.id, hex(&signature));
        let value = format!(
            "AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}"
        );
        headers.push(("authorization", value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_read_in_each_form() {
        let read = |text: &str| {
            Credentials::parse(text).map(|one| (one.id, one.secret.to_string(), one.session))
        };
        let plain = Ok(("A".to_owned(), "s/+=".to_owned(), None));
        let keys = "aws_access_key_id = A\naws_secret_access_key=s/+=\n";
        let other = "[other]\naws_access_key_id=B\naws_secret_access_key=t\naws_session_token=u\n";
        assert_eq!(read(keys), plain);
        assert_eq!(read(&format!("# comment\n[caxton]\n{keys}")), plain);
        assert_eq!(read(&format!("{other}[default]\n{keys}")), plain);
        assert_eq!(read(&format!("[default]\n{keys}{other}")), plain);
        assert!(read(&format!("[one]\n{keys}{other}")).is_err());
        let json = r#"{"Version":1,"AccessKeyId":"A","SecretAccessKey":"s","SessionToken":"t"}"#;
        assert_eq!(
            read(json),
            Ok(("A".to_owned(), "s".to_owned(), Some("t".to_owned())))
        );
        assert!(
            !read("aws_secret_access_key=hidden")
                .unwrap_err()
                .contains("hidden")
        );
    }

    #[test]
    fn profile_header_may_have_a_comment() {
        for header in ["[default] # comment", "[default];comment"] {
            let text = format!(
                "[default-2] # not [default]\naws_access_key_id=B\n{header}\naws_access_key_id=A\naws_secret_access_key=s\n"
            );
            assert_eq!(Credentials::parse(&text).unwrap().id, "A");
        }
    }
}

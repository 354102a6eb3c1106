//! OpenID Connect with npm's `oidc-provider`, and curl as the browser.

use super::*;
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use tempfile::NamedTempFile;
use testkit::openapi::installed;

/// It works only if it is form-encoded.
const SECRET: &str = "a+secret/of the router=%";

struct Provider(Child);

impl Drop for Provider {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

#[test]
fn a_user_logs_in_and_out_at_a_real_provider() {
    let Some(library) = installed("js/node_modules/oidc-provider") else { return };
    let node = &Node::start();
    furnish(node);
    let base = format!("http://{}/oidc", address(node));
    let callback = format!("{base}/oidc/company/callback");
    let client = json!({ "client_id": "router", "client_secret": SECRET, "redirect_uris": [callback],
        "post_logout_redirect_uris": [format!("{base}/me")], "id_token_signed_response_alg": "PS256" });
    let mut command = Command::new("node");
    command.args(["-e", include_str!("real_provider.js")]).arg(library).arg(client.to_string());
    let mut provider = Provider(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(provider.0.stdout.as_mut().unwrap()).lines().map_while(Result::ok);
    let issuer = lines.find_map(|line| Some(line.strip_prefix("issuer ")?.to_owned())).expect("it starts");
    let company =
        json!({ "issuer": issuer, "client_id": "router", "client_secret": SECRET, "redirect_uri": callback });
    call(node, "realm.update", json!(["realm1", { "oidc_providers": { "company": company } }]));

    let jar = NamedTempFile::new().unwrap();
    // Follows redirects. The last line has the status and the URL at which they end.
    let visit = |url: &str, options: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["-sSL", "-m", "30", "--noproxy", "*", "-w", "\n%{http_code} %{url_effective}", url]);
        let output = curl.args(options).arg("-b").arg(jar.path()).arg("-c").arg(jar.path()).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let (body, end) = text.rsplit_once('\n').unwrap();
        (body.to_owned(), end.to_owned())
    };
    // This provider has name and roles only at its UserInfo endpoint.
    let (me, end) = visit(&format!("{base}/oidc/login?redirect_uri=/oidc/me"), &[]);
    assert_eq!(end, format!("200 {base}/me"), "{me} {}", node.log());
    let me: Value = me.parse().unwrap();
    assert_eq!((&me["authid"], &me["groups"]), (&json!("eve"), &json!(["staff"])));

    // It verifies the hint, and has the user confirm.
    let (page, end) = visit(&format!("{base}/oidc/logout?redirect_uri=/oidc/me"), &[]);
    assert!(end.starts_with(&format!("200 {issuer}/")) && end.contains("id_token_hint="), "{end} {page}");
    let xsrf = page.split("name=\"xsrf\" value=\"").nth(1).and_then(|rest| rest.split('"').next()).unwrap();
    let (_, end) =
        visit(&format!("{issuer}/session/end/confirm"), &["-d", &format!("xsrf={xsrf}&logout=yes")]);
    assert_eq!(end, format!("401 {base}/me"));
    assert_untold(node, &[SECRET, "eyJ"]);
}

//! `signalbox context`: changes and shows the file of contexts. No secret is ever printed.

use crate::commands::orders::cell;
use crate::commands::{lines, output, table};
use crate::contexts::{Context, Contexts};
use serde_json::{Value, json};

pub fn add(name: &str, mut context: Context, json: bool) -> Result<String, String> {
    // The context will be used in other folders.
    for path in [&mut context.ca, &mut context.login.cert, &mut context.login.cert_key].into_iter().flatten()
    {
        let found = std::fs::metadata(&path).and_then(|_| std::path::absolute(&path));
        *path = found.map_err(|error| format!("{}: {error}", path.display()))?;
    }
    Contexts::change(|all| {
        all.contexts.insert(name.to_owned(), context);
        Ok(())
    })?;
    let text = || format!("context {name} added; use it with --context or `signalbox context use {name}`\n");
    Ok(output(json, &json!({ "added": name }), text))
}

/// `None`: commands reach the node on this machine again.
pub fn select(name: Option<String>, json: bool) -> Result<String, String> {
    Contexts::change(|all| {
        name.as_ref().map(|name| all.get(name)).transpose()?;
        all.current.clone_from(&name);
        Ok(())
    })?;
    Ok(output(json, &json!({ "current": name }), || match &name {
        Some(name) => format!("commands use context {name}\n"),
        None => "commands use no context\n".to_owned(),
    }))
}

pub fn remove(name: &str, json: bool) -> Result<String, String> {
    Contexts::change(|all| {
        all.get(name)?;
        all.contexts.remove(name);
        all.current.take_if(|current| current == name);
        Ok(())
    })?;
    Ok(output(json, &json!({ "removed": name }), || format!("context {name} removed\n")))
}

pub fn list(json: bool) -> Result<String, String> {
    let all = Contexts::read()?;
    let rows: Value = all.contexts.iter().map(|(name, context)| describe(&all, name, context)).collect();
    Ok(output(json, &rows, || table(COLUMNS, &rows)))
}

pub fn show(name: Option<String>, json: bool) -> Result<String, String> {
    let all = Contexts::read()?;
    let name = name.or_else(|| all.current.clone()).ok_or("no context is in use; name one")?;
    let shown = describe(&all, &name, all.get(&name)?);
    let fields = shown.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    let rows: Vec<_> = fields.map(|(key, value)| vec![key.clone(), cell(value)]).collect();
    Ok(output(json, &shown, || lines(&rows)))
}

fn describe(all: &Contexts, name: &str, context: &Context) -> Value {
    let Context { url, client_url, realm, ca, token, login } = context;
    let secrets =
        [("token", token), ("password", &login.password), ("ticket", &login.ticket), ("key", &login.key)];
    let secrets: Vec<_> = secrets.into_iter().filter_map(|(name, it)| it.is_some().then_some(name)).collect();
    json!({
        "name": name, "current": all.current.as_deref() == Some(name), "url": url, "client_url": client_url,
        "realm": realm, "ca": ca, "user": login.user, "method": login.method, "cert": login.cert,
        "cert_key": login.cert_key, "secrets": secrets,
    })
}

const COLUMNS: &[(&str, &str)] = &[
    ("CONTEXT", "name"),
    ("CURRENT", "current"),
    ("URL", "url"),
    ("CLIENT URL", "client_url"),
    ("REALM", "realm"),
    ("USER", "user"),
];

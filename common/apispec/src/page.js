// Builds a form for each operation. Texts enter the page as text nodes only; credentials are not stored.
"use strict";
const api = JSON.parse(document.getElementById("api").textContent);
const FORM = "application/x-www-form-urlencoded";
// For each security scheme, a function that returns its headers.
const credentials = new Map();

function add(parent, tag, text = "", properties = {}) {
  return parent.appendChild(Object.assign(document.createElement(tag), { textContent: text }, properties));
}

const field = (parent, label, properties, tag = "input") => add(add(parent, "label", label), tag, "", properties);
const secret = (parent, label) => field(parent, label, { type: "password", autocomplete: "off" });
const basic = (user, password) =>
  "Basic " + btoa(String.fromCharCode(...new TextEncoder().encode(`${user.value}:${password.value}`)));

function onSubmit(form, label, run) {
  add(form, "button", label);
  const output = add(form, "pre", "", { role: "status" });
  form.onsubmit = async (event) => {
    event.preventDefault();
    output.textContent = "Waiting…";
    output.textContent = await run().catch(String);
  };
}

async function describe(response) {
  const headers = [...response.headers].map(([name, value]) => `${name}: ${value}\n`).join("");
  return `${response.status} ${response.statusText}\n${headers}\n${await response.text()}`;
}

function tokenForm(form, url, token) {
  const client = [field(form, "Client id"), secret(form, "Client secret")];
  const [user, password] = [field(form, "User (empty for the client itself)"), secret(form, "Password")];
  onSubmit(form, "Get a token", async () => {
    const body = new URLSearchParams(user.value
      ? { grant_type: "password", username: user.value, password: password.value }
      : { grant_type: "client_credentials" });
    const headers = { authorization: basic(...client) };
    const response = await fetch(url, { method: "POST", headers, body, credentials: "omit" });
    if (!response.ok) return describe(response);
    token.value = (await response.json()).access_token;
    return "Logged in.";
  });
}

function loginForm(form, scheme) {
  form.onsubmit = (event) => event.preventDefault();
  if (scheme["x-login"]) {
    const query = new URLSearchParams({ redirect_uri: location.pathname });
    add(form, "a", "Log in", { href: `${location.origin}${scheme["x-login"]}?${query}` });
    return () => ({ "x-csrf-token": document.cookie.match(/_csrf_[^=]*=([^;]*)/)?.[1] ?? "" });
  }
  if (scheme.scheme === "basic") {
    const login = [field(form, "User"), secret(form, "Password")];
    return () => ({ authorization: basic(...login) });
  }
  const token = secret(form, scheme.name ?? "Token");
  if (scheme.flows) tokenForm(form, scheme.flows.password.tokenUrl, token);
  return () => (scheme.name ? { [scheme.name]: token.value } : { authorization: `Bearer ${token.value}` });
}

function operationForm(form, method, template, operation) {
  if (operation.description) add(form, "p", operation.description);
  const inputs = operation.parameters.map(({ name, required, in: place }) =>
    [place, field(form, `${name} (${place})`, { name, required })]);
  const content = operation.requestBody?.content ?? {};
  const type = ["application/json", FORM].find((name) => content[name]);
  const example = Object.fromEntries((content[type]?.schema.required ?? []).map((name) => [name, ""]));
  const value = type === FORM ? new URLSearchParams(example) : JSON.stringify(example, null, 2);
  const body = type && field(form, `Body (${type})`, { value, rows: 6 }, "textarea");
  const scheme = Object.keys(operation.security[0] ?? {})[0];
  onSubmit(form, "Send", async () => {
    const headers = { ...credentials.get(scheme)?.(), ...(type && { "content-type": type }) };
    const url = new URL(location.origin);
    let path = template;
    for (const [place, { name, value }] of inputs.filter(([, input]) => input.value)) {
      const encode = name === "rest" ? encodeURI : encodeURIComponent;
      if (place === "path") path = path.replace(`{${name}}`, () => encode(value));
      else if (place === "query") url.searchParams.set(name, value);
      else headers[name] = value;
    }
    url.pathname = path;
    // Without "omit", a wrong password opens the browser's own login dialog.
    const mode = "x-csrf-token" in headers ? "same-origin" : "omit";
    return describe(await fetch(url, { method, headers, body: body?.value, credentials: mode }));
  });
}

const main = document.querySelector("main");
document.title = api.info.title;
add(main, "h1", api.info.title);
add(main, "p", api.info.description);
for (const [name, scheme] of Object.entries(api.components.securitySchemes)) {
  const details = add(main, "details");
  add(details, "summary", `Credentials: ${name}`);
  credentials.set(name, loginForm(add(details, "form"), scheme));
}
const sections = new Map(api.tags.map(({ name, description }) => {
  const section = add(main, "section");
  add(section, "h2", `Version ${name}`);
  add(section, "p", description);
  return [name, section];
}));
for (const [path, item] of Object.entries(api.paths)) {
  for (const [method, operation] of Object.entries(item)) {
    const details = add(sections.get(operation.tags[0]), "details", "", { id: operation.operationId });
    const summary = add(details, "summary");
    add(summary, "b", method.toUpperCase());
    add(summary, "code", path);
    add(summary, "span", (operation.summary ?? "") + (operation.deprecated ? " (deprecated)" : ""));
    operationForm(add(details, "form"), method.toUpperCase(), path, operation);
  }
}

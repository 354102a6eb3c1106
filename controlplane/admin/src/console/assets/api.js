// Requests to the node. All addresses are relative, so a proxy may add a prefix.

const TOKEN = `token ${location.pathname}`;
const REQUEST_MS = 20_000;
const SILENCE_MS = 15_000;
const RETRY_MS = 1_000;

/** The name, role and realm of the token, after the login. */
export const me = {};

export const keptToken = () => sessionStorage.getItem(TOKEN);

export async function logIn(token) {
  if (!/^[!-~]+$/.test(token)) throw new Error("this is no token");
  Object.assign(me, await (await request("me", {}, token)).json());
  sessionStorage.setItem(TOKEN, token);
}

/** Reloads the page, so that none of its data stays. */
export function logOut(reason = "") {
  sessionStorage.removeItem(TOKEN);
  sessionStorage.setItem("logout", reason);
  location.reload();
}

export async function get(path, terms = {}) {
  const query = new URLSearchParams(Object.entries(terms).filter(([, value]) => value));
  return (await request(`${path}?${query}`)).json();
}

export async function call(name, args, kwargs = {}) {
  return post("call", { procedure: `signalbox.${name}`, args, kwargs });
}

export async function post(path, body) {
  return (await request(path, { method: "POST", body: JSON.stringify(body) })).json();
}

async function request(path, options, token = keptToken()) {
  const headers = { Authorization: `Bearer ${token}`, "Content-Type": "application/json" };
  const signal = AbortSignal.timeout(REQUEST_MS);
  const response = await fetch(path, { headers, signal, cache: "no-store", ...options }).catch(() => {
    throw new Error("the node does not answer");
  });
  if (response.ok) return response;
  const { error = `the answer has status ${response.status}` } = await response.json().catch(() => ({}));
  if (response.status === 401 && token === keptToken()) logOut(error);
  throw new Error(error);
}

/** Calls `handlers[name]` for each server-sent event, and `lost` between streams. A hidden tab has no stream. */
export async function follow(handlers, lost) {
  for (;;) {
    if (!document.hidden) await readEvents("console/events", handlers, () => !document.hidden).catch(lost);
    await new Promise((resume) => setTimeout(resume, RETRY_MS));
  }
}

// EventSource cannot send a header, and a token in the address would reach the logs of proxies.
export async function readEvents(path, handlers, isWanted, stream = new AbortController()) {
  const watch = () => setTimeout(() => stream.abort(), SILENCE_MS);
  let watchdog = watch();
  try {
    const response = await request(path, { signal: stream.signal });
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    while (isWanted()) {
      const { value, done } = await reader.read();
      if (done) return;
      clearTimeout(watchdog);
      watchdog = watch();
      const events = (rest + value).split("\n\n");
      rest = events.pop();
      for (const event of events) {
        const [, name, data] = event.match(/^event: (\w+)\ndata: (.*)$/s) ?? [];
        handlers[name]?.(JSON.parse(data));
      }
    }
  } finally {
    clearTimeout(watchdog);
    stream.abort();
  }
}

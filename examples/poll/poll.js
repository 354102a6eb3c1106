// Shows the counts of the poll, and sends votes.

const ROUTER = "http://127.0.0.1:18080";

const list = /** @type {HTMLElement} */ (document.querySelector("main"));
const note = /** @type {HTMLElement} */ (document.querySelector("[role=status]"));
/** @type {Map<string, HTMLButtonElement>} */
const buttons = new Map();

/**
 * @param {string} choice
 * @returns {Promise<void>}
 */
async function vote(choice) {
  try {
    const response = await fetch(`${ROUTER}/call/poll.vote`, { method: "POST", body: JSON.stringify([choice]) });
    note.textContent = response.ok ? `You voted for ${choice}.` : (await response.json()).message;
  } catch {
    note.textContent = "The router cannot be reached.";
  }
}

/**
 * @param {Record<string, number>} counts
 * @returns {void}
 */
function show(counts) {
  for (const [choice, count] of Object.entries(counts)) {
    const button = buttons.get(choice) ?? list.appendChild(document.createElement("button"));
    buttons.set(choice, button);
    button.textContent = `${choice}: ${count}`;
    button.onclick = () => vote(choice);
  }
}

// The browser reconnects by itself, and then gets the retained counts again.
const results = new EventSource(`${ROUTER}/subscribe/poll.results?retained`);
results.onopen = () => (note.textContent = "");
results.onerror = () => (note.textContent = "The router cannot be reached.");
results.onmessage = (event) => show(JSON.parse(event.data).args[0]);

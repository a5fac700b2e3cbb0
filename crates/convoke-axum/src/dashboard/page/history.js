// The history of one key. Searching needs the token.
import { html, useState } from "./preact.js";
import { call } from "./token.js";

const when = ms => new Date(ms).toLocaleString("en");
const identity = one => `${one.name} ${one.id} ${one.job}`;

/** Adds an older page. An entry can be on both, for example as an event and as a dead letter. */
function joined(newer, older) {
  const entries = new Map(newer.entries.map(one => [identity(one), one]));
  for (const one of older.entries) {
    const known = entries.get(identity(one)), details = [...known?.details ?? [], ...one.details];
    entries.set(identity(one), { ...known ?? one, details: [...new Map(details.map(detail => [JSON.stringify(detail), detail])).values()] });
  }
  const time = one => one.at_unix_ms ?? Number.MAX_SAFE_INTEGER, all = name => [...new Set([...newer[name], ...older[name]])];
  return { entries: [...entries.values()].sort((a, b) => time(a) - time(b) || a.sequence - b.sequence), next: older.next, gaps: all("gaps"),
    unread: all("unread"), searched_since_unix_ms: older.searched_since_unix_ms ?? newer.searched_since_unix_ms };
}

const Entry = ({ one }) => html`<li><p><b>${one.name}</b>${one.job && ` job ${one.job}`}${one.cause && ` from ${one.cause}`}${one.caller && ` by ${one.caller}`}
  ${one.at_unix_ms != null && html`<small>${when(one.at_unix_ms)}</small>`}
  ${one.details.map(({ name, state, at_unix_ms, error }) => html`<small class=${error ? "alarm" : ""}>${
    `${name}: ${state}${at_unix_ms == null ? "" : ` ${when(at_unix_ms)}`}${error ? `: ${error}` : ""}`}</small>`)}
  ${one.payload != null && html`<small><code>${JSON.stringify(one.payload)}</code></small>`}</p></li>`;

function summary({ entries, next, gaps, unread, searched_since_unix_ms: since }) {
  return [entries.length ? "" : "Nothing was found for this key.", since == null ? "" : `Searched events since ${when(since)}.`,
    next ? "The search reached its limit." : "", ...gaps.map(gap => `Incomplete: ${gap}.`),
    unread.length ? `This service cannot decode ${unread.join(", ")}.` : "",
    "For the handlers of other services, use convoke history --key."].filter(Boolean).join(" ");
}

export function KeyHistory() {
  const [found, show] = useState(), [said, say] = useState(""), [busy, work] = useState(false);
  const search = async (key, newer) => {
    if (busy) return;
    work(true);
    say("Searching …");
    try {
      const page = await call("history", { key, next: newer?.next }), history = newer ? joined(newer, page) : page;
      show({ key, ...history });
      say(summary(history));
    } catch (error) {
      show(newer);
      say(error.message);
    }
    work(false);
  };
  const submit = event => { event.preventDefault(); search(event.target.elements.key.value.trim()); };
  return html`<section id="history"><form class="head" onSubmit=${submit}><h2>History of a key</h2>
      <input name="key" aria-label="Key" placeholder="key, then Enter" required spellcheck="false" autocomplete="off" /></form>
    ${found?.entries.length > 0 && html`<ul>${found.entries.map(one => html`<${Entry} key=${identity(one)} one=${one} />`)}</ul>`}
    <p class="none" role="status">${said}</p>
    ${found?.next && html`<button onClick=${() => search(found.key, found)}>Search further</button>`}</section>`;
}

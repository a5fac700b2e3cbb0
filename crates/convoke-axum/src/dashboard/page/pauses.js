// Handlers that are paused or in an outage. Pausing, resuming and the reasons need the token.
import { html, useRef, useState } from "./preact.js";
import { asked, call } from "./token.js";

const moment = since => html`<time datetime=${since}>${new Date(since).toLocaleString("en")}</time>`;

function Held({ one, reason, resume }) {
  return html`<li><p>${one.handler}
      ${one.paused_since && html`<small>Paused since ${moment(one.paused_since)}${reason && `: ${reason}`}</small>`}
      ${one.paused_since && one.paused_nodes < one.nodes && html`<small class="alarm">Confirmed by ${one.paused_nodes} of ${one.nodes} nodes</small>`}
      ${one.nodes === 0 && html`<small class="alarm">No node has this handler. If it was renamed, its new name is not paused.</small>`}
      ${one.failing_since && html`<small class="alarm">Failing since ${moment(one.failing_since)}</small>`}
      ${one.waiting != null && html`<small>Waiting messages: ${one.waiting.toLocaleString("en")}</small>`}
      ${one.is_expiring && html`<small class="alarm">The oldest messages will soon expire.</small>`}</p>
    ${resume && one.paused_since && html`<button aria-label="Resume ${one.handler}" onClick=${() => resume(one)}>Resume</button>`}</li>`;
}

/** Without the token, the section is left out while no handler is held. */
export function Pauses({ held, handlers, hasToken }) {
  const [pauses, show] = useState([]), [said, say] = useState(""), line = useRef();
  if (!held.length && !hasToken) return null;
  const failed = error => say(error.message);
  const pause = async () => {
    const dialog = document.getElementById("pause"), form = dialog.querySelector("form");
    dialog.querySelector("datalist").replaceChildren(...handlers.map(one => new Option(one.handler)));
    form.reset();
    if (!await asked(dialog)) return;
    await call("pauses/pause", Object.fromEntries(new FormData(form))).then(paused => {
      show(known => [paused, ...known]);
      say(`${paused.handler} was paused.`);
    }, failed);
  };
  const resume = async ({ handler }) => {
    await call("pauses/resume", { handler }).then(() => say(`${handler} was resumed.`), failed);
    line.current.focus(); // the button goes with its row
  };
  // A reason belongs to one pause, and the handler may have been paused again since it was read.
  const reason = one => pauses.find(({ handler, since_unix_ms }) =>
    handler === one.handler && Math.floor(since_unix_ms / 1000) * 1000 === Date.parse(one.paused_since))?.reason;
  return html`<section id="pauses"><div class="head"><h2>Pauses and outages</h2>
      ${hasToken && html`<button aria-label="Pause a handler" onClick=${pause}>Pause a handler</button>`}
      ${hasToken && held.some(one => one.paused_since) && html`<button aria-label="Show reasons for pauses" onClick=${() => call("pauses").then(show, failed)}>Show reasons</button>`}</div>
    <p id="paused" role="status" tabindex="-1" ref=${line}>${said}</p>
    ${held.length ? html`<ul>${held.map(one => html`<${Held} key=${one.handler} one=${one} reason=${reason(one)} resume=${hasToken && resume} />`)}</ul>`
      : html`<p class="none">No handler is paused or in an outage.</p>`}</section>`;
}

// Dead letters: to look at, to replay, to drop.
import { html, useRef, useState } from "./preact.js";
import { ago } from "./pictures.js";
import { call, confirmed } from "./token.js";

const messages = count => `${count.toLocaleString("en")} ${count === 1 ? "message" : "messages"}`;

/** One request does a part of many letters. */
async function settle({ first, last, count, per_node }, path, done, say) {
  let settled = 0, refused = 0, waiting = 0;
  for (let next = first; next;) {
    const result = await call(`letters${path}`, { first: next, last });
    settled += result.done;
    refused += result.refused;
    waiting += result.waiting ?? 0;
    next = result.next;
    if (next) say(`${settled.toLocaleString("en")} of ${messages(count)} ${done}.`);
  }
  return `${messages(settled)} ${done}.${refused ? ` The broker rejected ${refused}. Check the log for the cause.` : ""}`
    + (waiting ? ` Waiting for a node that is not running: ${messages(waiting)}.` : "")
    + (waiting && per_node ? " If that node is gone for good, choose Replay here." : "");
}

const Letter = ({ letter }) => html`<article><p>${letter.errors.join(": ") || "No error was recorded."}</p>
  <small>${letter.message}, on ${letter.node}, ${letter.attempts} ${letter.attempts === 1 ? "attempt" : "attempts"}</small>
  <pre tabindex="0" aria-label="Payload">${typeof letter.content === "string" ? letter.content : JSON.stringify(letter.content, null, 2)}</pre></article>`;

function Group({ group, canReplay, act }) {
  const [letters, show] = useState(), error = useRef(), who = group.handler || (group.undecodable ? "failed decoding" : "no handler");
  const look = async () => {
    const found = letters ? undefined : await call(`letters?first=${group.first}&last=${group.last}`);
    error.current = found?.[0]?.errors[0] ?? error.current; // the group keeps it when its letters are closed
    show(found);
  };
  const replay = say => settle(group, "/replay", "replayed", say);
  const replayHere = say => settle(group, "/replay-here", "replayed", say);
  const drop = async say => {
    const sure = await confirmed(`Permanently drop ${messages(group.count)} of ${who}?`, "They will never be handled.", "Drop");
    return sure ? settle(group, "/drop", "dropped", say) : "";
  };
  const button = (name, deed) => html`<button aria-label="${name} ${messages(group.count)} of ${who}" onClick=${() => act(deed)}
    aria-expanded=${deed === look ? !!letters : undefined}>${name}</button>`;
  return html`<li><p><span class="alarm">${group.count.toLocaleString("en")} × ${who}</span> ${!letters && error.current}
      <small>${group.message}, first ${ago(group.since_unix_ms)} ago, on ${group.on}</small></p>
    ${canReplay && html`<div>${button("Inspect", look)}${button("Replay", replay)}${group.per_node && button("Replay here", replayHere)}${button("Drop", drop)}</div>`}
    ${letters && html`<section aria-label="Dead letters">${letters.map(letter => html`<${Letter} key=${letter.number} letter=${letter} />`)}
      ${group.count > letters.length && html`<small>and ${messages(group.count - letters.length)} more</small>`}</section>`}</li>`;
}

export function Letters({ groups, canReplay }) {
  const [said, say] = useState(""), busy = useRef(false), line = useRef();
  const act = async deed => {
    if (busy.current) return;
    busy.current = true;
    try {
      const result = await deed(say);
      say(result ?? "");
      if (result) line.current.focus(); // the button may go with its letters
    } catch (error) {
      say(error.message);
    }
    busy.current = false;
  };
  return html`<p id="said" role="status" tabindex="-1" ref=${line}>${said}</p>
    ${groups.length > 0 && html`<ul>${groups.map(group => html`<${Group} key=${group.first} group=${group} canReplay=${canReplay} act=${act} />`)}</ul>`}`;
}

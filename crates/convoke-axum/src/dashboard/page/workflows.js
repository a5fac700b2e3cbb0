// Waiting workflows, a page at a time. Their keys, and cancelling, need the token.
import { html, useEffect, useRef, useState } from "./preact.js";
import { span } from "./pictures.js";
import { call, confirmed, view } from "./token.js";

const REFRESH_EVERY = 5000;

async function withoutKeys(after) {
  const answer = await view(`workflows?after=${after}`), result = await answer.json();
  if (!answer.ok) throw new Error(result.detail);
  return result;
}

const withKeys = after => call(`workflows/keys?after=${after}`);

function Workflow({ one, cancel }) {
  const until = new Date(one.until_unix_ms), earlier = one.steps_finished - one.steps.length;
  const steps = [...earlier > 0 ? [`${earlier} earlier`] : [], ...one.steps].join(" · ");
  return html`<li><p>${one.command} <b>${one.key}</b>
      <small>Waits for ${one.events.join(" or ") || "an event"}${one.event_key != null && ` of ${one.event_key}`} until${" "}
        <time datetime=${until.toISOString()}>${until.toLocaleString("en")}</time> (${span(until - Date.now())} left)</small>
      <small>${steps ? `Finished steps: ${steps}` : "No finished steps"}</small></p>
    ${one.key && html`<button aria-label="Cancel ${one.command} ${one.key}" onClick=${() => cancel(one)}>Cancel</button>`}</li>`;
}

/** The section is left out while no workflow waits. */
export function Workflows({ hasToken }) {
  const [starts, go] = useState([0]), [unlocked, unlock] = useState(false), [changes, change] = useState(0);
  const [page, show] = useState(), [failure, fail] = useState(""), [said, say] = useState(""), line = useRef();
  const after = starts.at(-1);
  useEffect(() => {
    let current = true, timer;
    const refresh = async () => {
      try {
        const found = document.hidden ? undefined : await (unlocked ? withKeys : withoutKeys)(after);
        if (current && found) { show(found); fail(""); }
      } catch (error) {
        if (current) fail(`Failed to list waiting workflows: ${error.message}`);
      }
      if (current && !unlocked) timer = setTimeout(refresh, REFRESH_EVERY); // rows with a Cancel button do not move by themselves
    };
    refresh();
    return () => { current = false; clearTimeout(timer); };
  }, [after, unlocked, changes]);

  const showKeys = () => withKeys(after).then(() => { unlock(true); change(count => count + 1); }, error => say(error.message));
  const cancel = async ({ command, key }) => {
    if (!await confirmed(`Cancel ${command} ${key}?`, "Its waits end as cancelled, and it can compensate.", "Cancel workflow")) return;
    say(await call("workflows/cancel", { command, key }).then(() => `${command} ${key} was cancelled.`, error => error.message));
    line.current.focus(); // the button goes with its row
    change(count => count + 1);
  };
  const workflows = page?.workflows ?? [];
  if (!workflows.length && page?.next == null && !after && !failure && !said) return null;
  const button = (name, press) => html`<button aria-label="${name} of waiting workflows" onClick=${press}>${name}</button>`;
  return html`<section id="workflows"><div class="head"><h2>Waiting workflows</h2>
      ${hasToken && button(unlocked ? "Refresh list" : "Show keys", showKeys)}</div>
    <p id="cancelled" role="status" tabindex="-1" ref=${line}>${said}</p>
    ${failure && html`<p class="none alarm">${failure}</p>`}
    ${workflows.length > 0 ? html`<ul>${workflows.map((one, place) => html`<${Workflow} key=${one.key ? `${one.command} ${one.key}` : place} one=${one} cancel=${cancel} />`)}</ul>`
      : !failure && html`<p class="none">${page?.next == null ? "No workflow is waiting." : "None among the delayed jobs searched so far."}</p>`}
    <div class="pages">${after > 0 && button("Previous page", () => go(starts.slice(0, -1)))}
      ${page?.next > after && button("Next page", () => go([...starts, page.next]))}</div></section>`;
}

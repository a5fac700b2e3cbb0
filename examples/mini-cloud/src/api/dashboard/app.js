// The page of one node: what it knows of the others comes by itself, keys are asked for.
const $ = id => document.getElementById(id);
const make = (tag, text, name) => Object.assign(document.createElement(tag), { textContent: text ?? "", className: name ?? "" });
const row = (...cells) => { const line = document.createElement("tr"); line.append(...cells); return line; };

// --- members
const NO_LEADER_AFTER = 3000; // an election takes less
let ledAt = Date.now(), known;

function tell() {
  if (!known) return;
  const { leader, term, members } = known, voters = members.filter(m => m.role !== "learner");
  if (leader) ledAt = Date.now();
  const missing = members.filter(m => m.health === "missing").map(m => m.node_id);
  const [answer, advice] =
    !members.length ? ["This node is not a member yet.", "It is joining, or waiting to be added. Check its log for the cause."]
    : !leader && Date.now() - ledAt < NO_LEADER_AFTER ? ["Electing a leader.", "This takes a moment. Writes wait for it."]
    : !leader ? ["The majority is lost.", `Nothing can be written until ${Math.floor(voters.length / 2) + 1} of ${voters.length} nodes `
      + "are running. Restart the missing nodes with their data directories. To read this node's data, use ?consistency=eventual."]
    : missing.length ? [`${missing.join(" and ")} ${missing.length > 1 ? "are" : "is"} missing.`,
      `The cluster is available, and ${leader} is the leader. Restart missing nodes, or remove them from the cluster.`]
    : ["All is well.", `${leader} leads ${members.length} ${members.length > 1 ? "nodes" : "node"} in term ${term}.`];
  if ($("answer").textContent !== answer) $("answer").textContent = answer;
  $("answer").className = !leader && answer.startsWith("The majority") || missing.length ? "alarm" : "";
  $("advice").textContent = advice;
  $("members").replaceChildren(...members.map(member => {
    const name = make("td", member.node_id);
    name.append(make("small", member.http_url ?? member.raft_addr));
    return row(name, make("td", member.role), make("td", member.lag === null ? "–" : `${member.lag} entries`, "n"),
      make("td", member.health, member.health === "missing" ? "n alarm" : "n"));
  }));
}

const events = new EventSource("/events");
events.onmessage = event => { known = JSON.parse(event.data); $("live").textContent = "live"; tell(); };
events.onerror = () => { $("live").textContent = "connection lost, reconnecting"; };
setInterval(tell, 1000);

const { node_id: node, protected: needsToken } = await (await fetch("/cluster/status")).json();
$("node").textContent = document.title = node;

// --- operations per second, of this node
const SECONDS = 60, KINDS = { put: "Written", get: "Read", delete: "Deleted" };
const counts = Object.fromEntries(Object.keys(KINDS).map(kind => [kind, []]));

function spark(rates) {
  const top = Math.max(...rates, 1) * 1.1, step = 100 / Math.max(rates.length - 1, 1);
  const points = rates.map((n, i) => `${(i * step).toFixed(1)},${(30 - 30 * n / top).toFixed(1)}`).join(" ");
  const picture = document.createElementNS("http://www.w3.org/2000/svg", "svg");
  picture.setAttribute("viewBox", "0 0 100 30");
  picture.setAttribute("preserveAspectRatio", "none");
  picture.setAttribute("aria-hidden", "true");
  const part = (tag, name, value) => {
    const shape = document.createElementNS("http://www.w3.org/2000/svg", tag);
    shape.setAttribute(name, value);
    picture.append(shape);
  };
  part("path", "d", `M0,30 L${points} L100,30`);
  part("polyline", "points", points);
  return picture;
}

async function measure() {
  const text = await (await fetch("/metrics")).text();
  $("rates").replaceChildren(...Object.entries(KINDS).map(([kind, name]) => {
    const total = Number(text.match(new RegExp(`^kv_${kind}_operations_total (\\S+)`, "m"))?.[1] ?? 0), seen = counts[kind];
    seen.push({ total, at: performance.now() });
    if (seen.length > SECONDS + 1) seen.shift();
    const rates = seen.slice(1).map((now, i) => 1000 * (now.total - seen[i].total) / (now.at - seen[i].at));
    const now = rates.at(-1) ?? 0, figure = document.createElement("div"), value = make("dd", now >= 10 ? Math.round(now) : now.toFixed(1));
    value.append(make("small", "per second"));
    figure.append(make("dt", name), value, spark(rates.length ? rates : [0, 0]));
    return figure;
  }));
}
setInterval(() => measure().catch(() => {}), 1000); // `live` says when the node is gone
measure().catch(() => {});

// --- keys
let token, next;
const path = key => "/kv/" + encodeURIComponent(key);

/** Asks for the token when it is needed, and again when it is wrong. */
async function change(method, key, body) {
  for (let wrong = false; ; wrong = true) {
    if (needsToken && (wrong || !token)) token = await askForToken(wrong);
    if (needsToken && !token) throw new Error("Nothing was changed: writes need the token.");
    const headers = { "x-forward": "true", "content-type": "text/plain; charset=utf-8" };
    if (token) headers.authorization = `Bearer ${token}`;
    const answer = await fetch(path(key), { method, body, headers });
    if (answer.status !== 401) {
      if (!answer.ok) throw new Error((await answer.json()).detail);
      return;
    }
  }
}

function askForToken(wrong) {
  return new Promise(told => {
    const dialog = $("ask"), field = dialog.querySelector("input");
    $("why").textContent = wrong ? "Wrong token. Enter the token for this service" : "To write, enter the token for this service";
    field.value = "";
    dialog.onclose = () => told(dialog.returnValue === "ok" ? field.value : undefined);
    dialog.returnValue = "cancel";
    dialog.showModal();
  });
}

async function list(after) {
  const query = new URLSearchParams({ prefix: $("search").elements.prefix.value, limit: 50 });
  if (after) query.set("after", after);
  const answer = await fetch(`/kv?${query}`);
  if (!answer.ok) throw new Error((await answer.json()).detail);
  const page = await answer.json();
  const rows = page.keys.map(({ key, size, version }) => {
    const name = document.createElement("td"), open = make("button", key, "key"), end = document.createElement("td");
    const remove = make("button", "Remove");
    remove.setAttribute("aria-label", `Remove ${key}`);
    open.onclick = () => act(() => show(key));
    remove.onclick = () => act(async () => { await change("DELETE", key); await list(); return `${key} is removed.`; });
    name.append(open);
    end.append(remove);
    return row(name, make("td", size.toLocaleString("en"), "n"), make("td", version, "n wide"), end);
  });
  after ? $("keys").append(...rows) : $("keys").replaceChildren(...rows);
  next = page.next;
  $("more").hidden = !next;
  $("none").hidden = $("keys").childElementCount > 0;
}

async function show(key) {
  const answer = await fetch(path(key));
  if (!answer.ok) throw new Error((await answer.json()).detail);
  const form = $("write").elements, bytes = await answer.arrayBuffer();
  form.key.value = key;
  try {
    form.value.value = new TextDecoder("utf-8", { fatal: true }).decode(bytes);
  } catch {
    form.value.value = "";
    return `${key} is no text: ${answer.headers.get("content-type")}.`;
  }
  form.value.focus();
}

async function act(deed) {
  try {
    $("said").className = "";
    $("said").textContent = await deed() ?? "";
  } catch (error) {
    $("said").className = "alarm";
    $("said").textContent = error.message;
  }
}

$("search").oninput = () => act(() => list());
$("search").onsubmit = event => event.preventDefault();
$("more").onclick = () => act(() => list(next));
$("write").onsubmit = event => {
  event.preventDefault();
  const { key, value } = event.target.elements;
  act(async () => { await change("PUT", key.value, value.value); await list(); return `${key.value} is written.`; });
};
act(() => list());

// Requests that need the token. It is asked for on first use, and kept while the page is open.
const $ = id => document.getElementById(id);
let token;

/** Opens a dialog, and resolves to whether it was answered with yes. */
export const asked = dialog => new Promise(told => {
  dialog.returnValue = "no";
  dialog.querySelector("[type=button]").onclick = () => dialog.close(); // no submit button, or Enter would press it
  dialog.onclose = () => told(dialog.returnValue === "yes");
  dialog.showModal();
});

/** Asks before an action that cannot be undone. */
export function confirmed(question, consequence, action) {
  $("what").textContent = question;
  $("sure").querySelector("small").textContent = `${consequence} This cannot be undone.`;
  $("sure").querySelector("[value=yes]").textContent = action;
  return asked($("sure"));
}

async function askForToken(wrong) {
  const field = $("ask").querySelector("input");
  $("why").textContent = `${wrong ? "Wrong token. " : ""}Enter the token for this dashboard`;
  field.value = "";
  return await asked($("ask")) ? field.value : undefined;
}

/** Fetches what viewers may see, with the token if it is known. */
export const view = (path, signal) => fetch(`dashboard/${path}`, { signal, headers: token ? { authorization: `Bearer ${token}` } : {} });

/** Asks for the token after a view was refused, and resolves to whether one was entered. */
export async function signIn() {
  token = await askForToken(token !== undefined);
  return token !== undefined;
}

/** Sends a GET, or a POST if there is a body. */
export async function call(path, body) {
  for (let wrong = false; ; wrong = true) {
    token ??= await askForToken(wrong);
    if (!token) throw new Error("Nothing was done: this action requires the token.");
    const headers = { authorization: `Bearer ${token}`, ...body && { "content-type": "application/json" } };
    const answer = await fetch(`dashboard/${path}`, { method: body ? "POST" : "GET", headers, body: body && JSON.stringify(body) });
    if (answer.status !== 401) {
      const result = await answer.json();
      if (!answer.ok) throw new Error(result.detail);
      return result;
    }
    token = undefined;
  }
}

// Exchanges the secret in the link for a session: a cookie, and a proof that only this origin can read.
// Pages send the proof as X-Quorum-Proof with every POST and DELETE. It is worthless without the cookie.
async function logIn() {
  const secret = location.hash.startsWith("#quorum_") ? location.hash.slice(1) : "";
  if (secret) {
    history.replaceState(null, "", "/login");
    const headers = { "Content-Type": "application/json" };
    const response = await fetch("/login", { method: "POST", headers, body: JSON.stringify({ secret }) });
    if (response.ok) {
      localStorage.setItem("quorum-proof", (await response.json()).proof);
      return location.replace("/");
    }
    if (response.status !== 401) return explain(`Login failed: ${(await response.json()).detail}.`);
  }
  // A link from another site arrives without the cookie, even if this browser has one.
  if ((await fetch("/api/v1/me")).ok) return location.replace(`/${location.hash}`);
  explain(secret ? "This link has been used or has expired." : "You are not logged in.");
}

function explain(sentence) {
  document.getElementById("status").textContent = sentence;
  document.getElementById("command").textContent = `quorum ops token --link --url ${location.origin}`;
  document.getElementById("help").hidden = false;
}

const start = () => logIn().catch((error) => explain(`Login failed: ${error.message}.`));
addEventListener("hashchange", start);
start();

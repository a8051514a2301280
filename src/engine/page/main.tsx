/**
 * The page at `/ui/` (docs/operations.md). It runs in the browser, only reads, and shows what
 * `GET /overview` returns. Preact inserts every string as text, never as markup.
 * The token comes from the form or from `#token=` in the address, and stays in this tab.
 */
import { type JSX, render } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import "./page.css";
import { Dashboard, Summary } from "./dashboard.tsx";
import { fetchPageJson, type RouteReader, useFeed } from "./feed.ts";

const TOKEN_KEY = "cairn-token";

/** Takes the token out of the address, so that it is neither shown nor bookmarked. */
function tokenInAddress(): string | null {
  // A plus sign in a token is not a space.
  const token = new URLSearchParams(location.hash.slice(1).replaceAll("+", "%2B")).get("token");
  if (token !== null) history.replaceState(null, "", location.pathname);
  return token;
}

function readerWith(token: string | null): RouteReader {
  if (token === null) return (route) => fetchPageJson(`../${route}`, {});
  sessionStorage.setItem(TOKEN_KEY, token);
  return async (route) =>
    /^[!-~]+$/.test(token)
      ? fetchPageJson(`../${route}`, { authorization: `Bearer ${token}` })
      : { kind: "refused", message: "a token consists of printable ASCII characters" };
}

function Page(): JSX.Element {
  const [token, setToken] = useState(() => tokenInAddress() ?? sessionStorage.getItem(TOKEN_KEY));
  useEffect(() => {
    const take = (): void => setToken((before) => tokenInAddress() ?? before);
    addEventListener("hashchange", take);
    return () => removeEventListener("hashchange", take);
  }, []);
  const read = useMemo(() => readerWith(token), [token]);
  const feed = useFeed(read);
  const { overview, failure } = feed;
  const state = failure === null ? overview?.state : undefined;
  document.title = state === undefined ? "Cairn" : `Cairn: ${state}`;
  return (
    <>
      <header>
        <img src="icon.svg" alt="" width="28" height="28" />
        <h1>Cairn</h1>
        <Summary feed={feed} />
      </header>
      {failure?.kind === "refused" && (
        <TokenForm refusal={token === null ? null : failure.message} setToken={setToken} />
      )}
      <main>
        <Dashboard feed={feed} read={read} />
      </main>
    </>
  );
}

function TokenForm(props: { refusal: string | null; setToken(token: string): void }): JSX.Element {
  return (
    <form
      class="panel token"
      onSubmit={(event) => {
        event.preventDefault();
        props.setToken(String(new FormData(event.currentTarget).get("token")).trim());
      }}
    >
      <h2>This cluster needs a token</h2>
      <p class="muted">The read-only token is enough. It is kept until you close this tab.</p>
      <label>
        Token
        <input name="token" type="password" autocomplete="off" pattern="\s*[!-~]+\s*" required />
      </label>
      <button type="submit" class="main">
        Show the cluster
      </button>
      {props.refusal !== null && <p role="alert">The token was refused: {props.refusal}</p>}
    </form>
  );
}

render(<Page />, document.body);

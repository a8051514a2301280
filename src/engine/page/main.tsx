/**
 * The page at `/ui/` (docs/operations.md). It runs in the browser, only reads, and shows what
 * `GET /overview` returns. Preact inserts every string as text, never as markup.
 */
import { type JSX, render } from "preact";
import "uplot/dist/uPlot.min.css";
import "./page.css";
import { backupAge } from "../health/overview.ts";
import { Addresses } from "./addresses.tsx";
import { Advice, Problems } from "./advice.tsx";
import { MergePanel, S3Panel } from "./charts.tsx";
import { type Feed, useFeed } from "./feed.ts";
import { Audits, Badge, clockTime, Events, Nodes, ServicesPanel, Volumes } from "./panels.tsx";
import { RequestsPanel } from "./requests.tsx";

function Page(): JSX.Element {
  const feed = useFeed();
  const { overview, history, failure } = feed;
  const state = failure === null ? overview?.state : undefined;
  document.title = state === undefined ? "Cairn" : `Cairn: ${state}`;
  return (
    <>
      <header>
        <img src="icon.svg" alt="" width="28" height="28" />
        <h1>Cairn</h1>
        {state !== undefined && <Badge state={state} />}
        {overview !== null && (
          <span class="muted">
            cluster {overview.cluster?.slice(0, 8)}, last backup {backupAge(overview)}, updated{" "}
            {clockTime(overview.time)}
          </span>
        )}
      </header>
      {failure?.kind === "refused" && <TokenForm feed={feed} message={failure.message} />}
      {failure?.kind === "silent" && (
        <p class="banner" role="alert">
          <strong>The node at {location.host} is not answering.</strong>{" "}
          {overview !== null && `This is its report from ${clockTime(overview.time)}. `}
          The page keeps trying; another node may answer sooner.
        </p>
      )}
      {overview === null && failure === null && <p class="muted">Asking the nodes…</p>}
      {overview !== null && (
        <main class={failure === null ? "" : "outdated"}>
          <ServicesPanel overview={overview} />
          <Problems overview={overview} />
          <Advice overview={overview} token={feed.token} />
          <Addresses token={feed.token} isReady={overview.state === "healthy"} />
          <Nodes overview={overview} />
          <MergePanel overview={overview} history={history} />
          <S3Panel overview={overview} history={history} />
          <RequestsPanel history={history} />
          <Volumes overview={overview} />
          <Audits overview={overview} />
          <Events overview={overview} />
        </main>
      )}
    </>
  );
}

function TokenForm({ feed, message }: { feed: Feed; message: string }): JSX.Element {
  return (
    <form
      class="panel token"
      onSubmit={(event) => {
        event.preventDefault();
        feed.setToken(String(new FormData(event.currentTarget).get("token")).trim());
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
      {feed.token !== null && <p role="alert">The token was refused: {message}</p>}
    </form>
  );
}

render(<Page />, document.body);

/**
 * All panels of a cluster's health, as the status page and the console show them.
 */
import type { JSX } from "preact";
import { backupAge } from "../health/overview.ts";
import { Addresses } from "./addresses.tsx";
import { Advice, Problems } from "./advice.tsx";
import { MergePanel, S3Panel } from "./charts.tsx";
import type { Feed, RouteReader } from "./feed.ts";
import { Audits, Badge, clockTime, Events, Nodes, ServicesPanel, Volumes } from "./panels.tsx";
import { RequestsPanel } from "./requests.tsx";

/** The cluster's state in one line, for a heading. */
export const Summary = ({ feed: { overview, failure } }: { feed: Feed }): JSX.Element | null =>
  overview && (
    <>
      {failure === null && <Badge state={overview.state} />}
      <span class="muted">
        cluster {overview.cluster?.slice(0, 8)}, last backup {backupAge(overview)}, updated{" "}
        {clockTime(overview.time)}
      </span>
    </>
  );

export function Dashboard({ feed, read }: { feed: Feed; read: RouteReader }): JSX.Element {
  const { overview, history, failure } = feed;
  return (
    <>
      {failure !== null && failure.kind !== "refused" && (
        <p class="banner" role="alert">
          <strong>
            The node at {location.host}{" "}
            {failure.kind === "silent"
              ? "is not answering."
              : "cannot report the cluster's health."}
          </strong>{" "}
          {failure.kind === "unable" && `${failure.message} `}
          The page keeps trying; another node may answer sooner.
        </p>
      )}
      {overview === null && failure === null && <p class="muted">Asking the nodes…</p>}
      {/* Of an old report, only the events are still true. */}
      {overview !== null && failure !== null && <Events overview={overview} />}
      {overview !== null && failure === null && (
        <div class="dashboard">
          <ServicesPanel overview={overview} />
          <Problems overview={overview} />
          <Advice overview={overview} read={read} />
          <Addresses read={read} isReady={overview.state === "healthy"} />
          <Nodes overview={overview} />
          <MergePanel overview={overview} history={history} />
          <S3Panel overview={overview} history={history} />
          <RequestsPanel history={history} />
          <Volumes overview={overview} />
          <Audits overview={overview} />
          <Events overview={overview} />
        </div>
      )}
    </>
  );
}

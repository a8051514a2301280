/**
 * The page's tables and lists: services, nodes, volumes, audited buckets and events.
 */

import type { ComponentChildren, JSX } from "preact";
import { sizeText } from "../base/text.ts";
import {
  CERT_RENEW_MS,
  type NodeOverview,
  type Overview,
  roughDuration,
  type ServiceName,
  type VolumeOverview,
} from "../health/overview.ts";

type Shown = { readonly overview: Overview };

const SERVICE_NAMES: readonly (readonly [ServiceName, string])[] = [
  ["kv", "KV store"],
  ["log", "Log"],
  ["volumes", "Volumes"],
  ["s3", "S3"],
];
const GOOD = ["healthy", "ready", "up", "ok", "clean"];
const BAD = ["unavailable", "down", "suspended", "error"];

const toneOf = (state: string): string =>
  GOOD.includes(state) ? "good" : BAD.includes(state) ? "bad" : state === "info" ? "" : "warn";

export const clockTime = (time: string | number): string =>
  new Date(time).toLocaleTimeString("en-GB");

export const formatCount = (value: number | null): string => value?.toLocaleString("en") ?? "–";

export function Badge({ state, text }: { state: string; text?: string }): JSX.Element {
  return <span class={`badge ${toneOf(state)}`}>{text ?? state}</span>;
}

export function Panel(props: {
  id: string;
  title: string;
  note?: string;
  children: ComponentChildren;
}): JSX.Element {
  return (
    <section class="panel" id={props.id}>
      <h2>
        {props.title} <small>{props.note}</small>
      </h2>
      {props.children}
    </section>
  );
}

export function ServicesPanel({ overview }: Shown): JSX.Element {
  return (
    <div id="services">
      {SERVICE_NAMES.map(([service, title]) => {
        const { state, summary } = overview.services[service];
        return (
          <section key={service} class={`panel service ${toneOf(state)}`}>
            <h2>
              {title} <Badge state={state} />
            </h2>
            <p class="muted">{summary}</p>
          </section>
        );
      })}
    </div>
  );
}

/** A responsive table: on a phone each row becomes a card, and each cell shows its column's name. */
function Table(props: {
  columns: readonly string[];
  rows: readonly (readonly [string, ...ComponentChildren[]])[];
}): JSX.Element {
  const { columns, rows } = props;
  return (
    <table>
      <thead>
        <tr>
          {columns.map((column) => (
            <th key={column}>{column}</th>
          ))}
        </tr>
      </thead>
      <tbody>
        {rows.map(([name, ...cells]) => (
          <tr key={name} data-name={name}>
            <th scope="row">{name}</th>
            {columns.slice(1).map((column, at) => (
              <td key={column} data-column={column}>
                {cells[at]}
              </td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  );
}

export function Nodes({ overview: { nodes, leader, time } }: Shown): JSX.Element {
  const hasTls = nodes.some(({ certificateExpires }) => certificateExpires !== null);
  return (
    <Panel id="nodes" title="Nodes">
      <Table
        columns={[
          "Node",
          "State",
          "Roles",
          "Release",
          "KV version",
          "Log size",
          "Uptime",
          "Disk free",
          "Admin port",
          ...(hasTls ? ["Certificate"] : []),
        ]}
        rows={nodes.map((node) => [
          node.id,
          <NodeState key="state" node={node} />,
          <span key="roles">
            {node.id === leader && <span class="badge leader">leader</span>} {node.roles.join(", ")}
            {node.zone !== null && <span class="muted"> in {node.zone}</span>}
          </span>,
          <span key="release" title={node.version ?? ""}>
            {node.version?.match(/\d+\.\d+\.\d+/)?.[0] ?? "–"}
          </span>,
          formatCount(node.applied),
          formatCount(node.logSize),
          node.uptimeMs === null ? "–" : roughDuration(node.uptimeMs),
          node.disk === null
            ? "–"
            : `${sizeText(node.disk.freeBytes)} of ${sizeText(node.disk.totalBytes)}`,
          node.admin ?? "–",
          <Certificate key="certificate" expires={node.certificateExpires} time={time} />,
        ])}
      />
    </Panel>
  );
}

function Certificate({ expires, time }: { expires: string | null; time: string }): JSX.Element {
  if (expires === null) return <>–</>;
  const leftMs = Date.parse(expires) - Date.parse(time);
  if (leftMs <= 0) return <Badge state="error" text="expired" />;
  const state = leftMs < CERT_RENEW_MS ? "warn" : "ok";
  return <Badge state={state} text={`${roughDuration(leftMs)} left`} />;
}

function NodeState({ node: { state, sync, isReached } }: { node: NodeOverview }): JSX.Element {
  return (
    <>
      <Badge state={state === "ready" && !isReached ? "cut off" : state} />
      {sync !== null && (
        <span class="progress">
          <progress max={100} value={sync.percent} aria-label="Sync progress" /> {sync.percent}%
          {sync.etaMs !== null && `, ${roughDuration(sync.etaMs)} left`}
        </span>
      )}
    </>
  );
}

export function Volumes({ overview: { volumes, volumeCount, nodes } }: Shown): JSX.Element {
  const down = nodes.filter(({ state }) => state === "down").map(({ id }) => id);
  const isCut = volumes !== null && volumes.length < volumeCount;
  return (
    <Panel id="volumes" title="Volumes" note={isCut ? `${volumes.length} of ${volumeCount}` : ""}>
      {volumes === null || volumes.length === 0 ? (
        <p class="muted">{volumes === null ? "No node can list them now." : "There are none."}</p>
      ) : (
        <Table
          columns={["Volume", "State", "Owner", "Used", "Mirrors"]}
          rows={volumes.map(({ name, state, owner, allocatedBytes, sizeBytes, mirrors }) => [
            name,
            <Badge key="state" state={state} />,
            owner,
            `${allocatedBytes === null ? "–" : sizeText(allocatedBytes)} of ${sizeText(sizeBytes)}`,
            mirrors.map((mirror) => (
              <Mirror key={mirror.node} mirror={mirror} isDown={down.includes(mirror.node)} />
            )),
          ])}
        />
      )}
    </Panel>
  );
}

function Mirror(props: {
  mirror: VolumeOverview["mirrors"][number];
  isDown: boolean;
}): JSX.Element {
  const { node, resync } = props.mirror;
  // The mirrors of a volume that is not in use stay clean while their node is down.
  const state = props.isDown && props.mirror.state === "clean" ? "down" : props.mirror.state;
  return (
    <span class="mirror">
      <Badge state={state} text={`${node}: ${state}`} />
      {resync !== null && (
        <span class="progress">
          <progress
            max={Math.max(1, resync.changedBytes)}
            value={resync.sentBytes}
            aria-label="Resync progress"
          />{" "}
          {sizeText(resync.sentBytes)} of {sizeText(resync.changedBytes)}
        </span>
      )}
    </span>
  );
}

export function Audits({ overview: { s3 } }: Shown): JSX.Element | null {
  if (!s3?.audited?.length) return null;
  return (
    <Panel id="audits" title="Audited buckets">
      <Table
        columns={["Bucket", "Records", "Not in the log yet"]}
        rows={s3.audited.map(({ name, records, unlogged }) => [
          name,
          formatCount(records),
          formatCount(unlogged),
        ])}
      />
    </Panel>
  );
}

export function Events({ overview: { events } }: Shown): JSX.Element {
  return (
    <Panel id="events" title="Recent events" note="newest first">
      <ol>
        {events.toReversed().map(({ time, node, level, text }) => (
          <li key={`${time} ${node} ${text}`}>
            <time dateTime={time} title={time}>
              {clockTime(time)}
            </time>
            <Badge state={level} />
            <b>{node}</b>
            <span class="text">{text}</span>
          </li>
        ))}
      </ol>
    </Panel>
  );
}

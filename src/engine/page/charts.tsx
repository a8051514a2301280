/**
 * The page's charts: the secondaries' positions against the quorum line, and S3's rates. They cover
 * the time since the page was opened, up to five minutes.
 */

import type { JSX } from "preact";
import { sizeText } from "../base/text.ts";
import type { NodeOverview, Overview } from "../health/overview.ts";
import type { ChartPoint } from "./feed.ts";
import { formatCount, Panel } from "./panels.tsx";
import { COLOURS, Plot, type PlotLine } from "./plot.tsx";

type Shown = { readonly overview: Overview; readonly history: readonly ChartPoint[] };
type Counter = "requests" | "failedRequests" | "writtenBytes" | "readBytes";

const colourAt = (at: number): string => COLOURS.series[at % COLOURS.series.length] ?? "";

export function MergePanel({ overview: { log, nodes }, history }: Shown): JSX.Element {
  const merges = history.map((point) => point.log?.merge);
  const secondaries = nodes.filter(({ roles }) => roles.includes("secondary"));
  const lines: PlotLine[] = [
    {
      label: "ordered",
      colour: COLOURS.grey,
      values: merges.map((merge) => merge?.orderSize ?? null),
      isFilled: true,
    },
    ...secondaries.map(({ id }, at) => ({
      label: id,
      colour: colourAt(at),
      values: merges.map((merge) => merge?.positions[id] ?? null),
    })),
    {
      label: "quorum",
      colour: COLOURS.quorum,
      values: merges.map((merge) => merge?.quorumSize ?? null),
      isDashed: true,
    },
  ];
  return (
    <Panel id="merge" title="Log merge" note={log?.origin ?? ""}>
      <Figures
        figures={{
          Ordered: formatCount(log?.merge?.orderSize ?? null),
          Signed: formatCount(log?.merge?.signedSize ?? null),
          Published: formatCount(log?.publishedSize ?? null),
          "Backup quorum": formatCount(log?.backupquorum ?? null),
        }}
      />
      <h3>Entries that each secondary has verified. The log is signed up to the quorum line.</h3>
      <Plot history={history} lines={lines} height={270} format={formatCount} />
    </Panel>
  );
}

export function S3Panel({ overview: { s3, nodes, services }, history }: Shown): JSX.Element {
  // Hide the fault counts while a node's report is missing, since that node may know of more.
  const faults = services.s3.state === "unknown" ? null : s3;
  const line = (label: string, colour: string, counter: Counter): PlotLine => ({
    label,
    colour,
    values: ratesOf(history, counter),
    isFilled: true,
  });
  const total = (figure: "storedBytes" | "garbageBytes"): string => {
    const all = nodes.flatMap((node) => node.s3?.[figure] ?? []);
    return all.length === 0 ? "–" : sizeText(all.reduce((a, b) => a + b));
  };
  return (
    <Panel
      id="s3"
      title="S3"
      note="bytes of all copies and shards, as of the last garbage collection"
    >
      <Figures
        figures={{
          Buckets: formatCount(s3?.buckets ?? null),
          Stored: total("storedBytes"),
          "Open uploads": formatCount(s3?.uploads ?? null),
          "Missing copies": formatCount(faults && faults.underReplicated + faults.missingCopies),
          "Lost chunks": formatCount(faults?.lostChunks ?? null),
          "Lost disks survived": formatCount(s3 && Math.max(0, s3.lossesSurvived)),
          "Saved by coding": s3?.coding ? sizeText(s3.coding.savedBytes) : "–",
          Garbage: total("garbageBytes"),
        }}
      />
      <h3>Requests per second</h3>
      <Plot
        history={history}
        lines={[
          line("all", colourAt(0), "requests"),
          line("failed", COLOURS.bad, "failedRequests"),
        ]}
        height={108}
        format={(value) => formatCount(Number(value.toFixed(1)))}
        isFromZero
      />
      <h3>Chunk traffic per second, all copies</h3>
      <Plot
        history={history}
        lines={[
          line("written", colourAt(1), "writtenBytes"),
          line("read", colourAt(2), "readBytes"),
        ]}
        height={108}
        format={sizeText}
        isFromZero
        isBytes
      />
    </Panel>
  );
}

/** A counter's rate per second over all nodes. A node that was down or restarted adds nothing to that interval. */
function ratesOf(history: readonly ChartPoint[], counter: Counter): (number | null)[] {
  return history.map((point, at) => {
    const before = history[at - 1];
    if (before === undefined || before.nodes.length === 0 || point.nodes.length === 0) return null;
    const growth = ({ id, s3 }: NodeOverview): number => {
      const old = before.nodes.find((each) => each.id === id)?.s3 ?? null;
      return s3 === null || old === null ? 0 : Math.max(0, s3[counter] - old[counter]);
    };
    const total = point.nodes.reduce((sum, node) => sum + growth(node), 0);
    return (total * 1_000) / (point.timeMs - before.timeMs);
  });
}

function Figures({ figures }: { figures: Readonly<Record<string, string>> }): JSX.Element {
  return (
    <dl>
      {Object.entries(figures).map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

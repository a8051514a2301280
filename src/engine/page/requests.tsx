/**
 * The page's charts of client requests: the rate and the mean latency of each service.
 */
import type { JSX } from "preact";
import { REQUEST_SERVICES, type RequestService } from "../health/overview.ts";
import type { ChartPoint } from "./feed.ts";
import { formatCount, Panel } from "./panels.tsx";
import { COLOURS, Plot, type PlotLine } from "./plot.tsx";

type Step = { count: number; seconds: number; readonly elapsedMs: number };

export function RequestsPanel({
  history,
}: {
  readonly history: readonly ChartPoint[];
}): JSX.Element {
  const linesOf = (value: (step: Step) => number | null): PlotLine[] =>
    REQUEST_SERVICES.map((service, at) => ({
      label: service,
      colour: COLOURS.series[at] ?? "",
      values: stepsOf(history, service).map((step) => step && value(step)),
    }));
  const format = (value: number): string => formatCount(Number(value.toFixed(1)));
  return (
    <Panel id="requests" title="Requests" note="all nodes">
      <h3>Requests per second</h3>
      <Plot
        history={history}
        lines={linesOf((step) => (step.count * 1_000) / step.elapsedMs)}
        height={108}
        format={format}
        isFromZero
      />
      <h3>Mean time to the start of the response, in milliseconds</h3>
      <Plot
        history={history}
        lines={linesOf((step) => (step.count === 0 ? null : (step.seconds * 1_000) / step.count))}
        height={108}
        format={format}
        isFromZero
      />
    </Panel>
  );
}

/** The counters' increase since the previous point. A node that was down or has restarted adds nothing. */
function stepsOf(history: readonly ChartPoint[], service: RequestService): (Step | null)[] {
  return history.map((point, at) => {
    const before = history[at - 1];
    if (before === undefined || before.nodes.length === 0 || point.nodes.length === 0) return null;
    const step = { count: 0, seconds: 0, elapsedMs: point.timeMs - before.timeMs };
    for (const { id, requests } of point.nodes) {
      const old = before.nodes.find((each) => each.id === id)?.requests?.[service];
      const now = requests?.[service];
      if (old === undefined || now === undefined || now.count < old.count) continue;
      step.count += now.count - old.count;
      step.seconds += now.seconds - old.seconds;
    }
    return step;
  });
}

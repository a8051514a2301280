/**
 * A time chart, drawn by uPlot, with a legend that shows each line's newest value.
 */
import type { JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import type { ChartPoint } from "./feed.ts";
import { clockTime } from "./panels.tsx";

/** These colours are readable on both the light and the dark background. */
export const COLOURS = {
  series: ["#3b82f6", "#0d9488", "#a855f7", "#db2777", "#65a30d", "#0891b2"],
  quorum: "#ea8a0c",
  bad: "#dc2626",
  grey: "#8892a0",
};
/** The minimum span of the time axis, so that the first points do not fill the chart. */
const SPAN_S_MIN = 30;
const FONT = "11px system-ui, sans-serif";
const WHOLE_STEPS = [...Array(15).keys()].flatMap((power) => [1, 2, 5].map((n) => n * 10 ** power));
const BYTE_STEPS = [...Array(45).keys()].map((power) => 2 ** power);

export type PlotLine = {
  readonly label: string;
  readonly colour: string;
  /** One value for each point of the history; null leaves a gap. */
  readonly values: readonly (number | null)[];
  readonly isDashed?: boolean;
  readonly isFilled?: boolean;
};

type PlotProps = {
  readonly history: readonly ChartPoint[];
  readonly lines: readonly PlotLine[];
  readonly height: number;
  readonly format: (value: number) => string;
  readonly isFromZero?: boolean;
  readonly isBytes?: boolean;
};

export function Plot(props: PlotProps): JSX.Element {
  const { history, lines, height, format } = props;
  // The chart is not drawn if nothing has happened: all rates are zero, or all positions are constant.
  const isIdle = lines.every(({ values }) => {
    const known = values.filter((value) => value !== null);
    return known.every((value) => value === (props.isFromZero ? 0 : known[0]));
  });
  const box = useRef<HTMLDivElement | null>(null);
  const plot = useRef<uPlot | null>(null);
  useLayoutEffect(() => {
    const target = box.current;
    if (target === null || isIdle) return;
    const chart = new uPlot(optionsOf(props, target.clientWidth), undefined, target);
    const observer = new ResizeObserver(() => chart.setSize({ width: target.clientWidth, height }));
    observer.observe(target);
    plot.current = chart;
    return () => {
      observer.disconnect();
      chart.destroy();
      plot.current = null;
    };
  }, [lines.map(({ label }) => label).join(), isIdle]);
  useLayoutEffect(() => {
    const times = history.map(({ timeMs }) => timeMs / 1_000);
    plot.current?.setData([times, ...lines.map(({ values }) => [...values])]);
  });
  return (
    <>
      <div class="plot" ref={box} />
      <ul class={isIdle ? "legend idle" : "legend"}>
        {lines.map(({ label, colour, values, isDashed }) => {
          const newest = values.at(-1) ?? null;
          return (
            <li key={label}>
              <i style={{ borderTop: `3px ${isDashed ? "dotted" : "solid"} ${colour}` }} />
              {label} <b>{newest === null ? "–" : format(newest)}</b>
            </li>
          );
        })}
      </ul>
    </>
  );
}

function optionsOf(props: PlotProps, width: number): uPlot.Options {
  const { lines, height, format, isFromZero, isBytes } = props;
  const axis = {
    stroke: COLOURS.grey,
    font: FONT,
    grid: { stroke: `${COLOURS.grey}30`, width: 1 },
    ticks: { show: false },
  };
  return {
    width,
    height,
    padding: [8, 24, 0, 0],
    legend: { show: false },
    cursor: { show: false },
    scales: {
      x: { range: (_, from, to) => [Math.min(from, to - SPAN_S_MIN), to] },
      y: {
        range: (_, low, high) => {
          const margin = Math.max(1, (high - (isFromZero ? 0 : low)) * 0.08);
          return [isFromZero ? 0 : Math.max(0, low - margin), high + margin];
        },
      },
    },
    axes: [
      {
        ...axis,
        size: 24,
        space: 90,
        values: (_, times) => times.map((seconds) => clockTime(seconds * 1_000)),
      },
      {
        ...axis,
        size: (_, labels) => Math.max(52, ...(labels ?? []).map(({ length }) => 12 + length * 7)),
        space: 24,
        incrs: isBytes ? BYTE_STEPS : WHOLE_STEPS,
        values: (_, values) => values.map((value) => format(value)),
      },
    ],
    series: [
      {},
      ...lines.map(({ label, colour, isDashed, isFilled }) => ({
        label,
        stroke: colour,
        width: isFilled ? 1.5 : 2.5,
        points: { show: false },
        ...(isDashed ? { dash: [6, 6] } : {}),
        ...(isFilled ? { fill: `${colour}1f` } : {}),
      })),
    ],
  };
}

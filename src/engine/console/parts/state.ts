/**
 * State that components share, the current route, and hooks that load what a view shows.
 */
import { useEffect, useLayoutEffect, useState } from "preact/hooks";

export class SharedState<T> {
  value: T;
  private readonly listeners = new Set<(state: object) => void>();

  constructor(value: T) {
    this.value = value;
  }

  set(value: T): void {
    this.value = value;
    for (const listener of this.listeners) listener({});
  }

  /** A hook that returns the value, and renders the component again when it changes. */
  use(): T {
    const [, redraw] = useState({});
    useLayoutEffect(() => {
      this.listeners.add(redraw);
      return () => void this.listeners.delete(redraw);
    }, []);
    return this.value;
  }
}

export type ConsoleRoute = Partial<
  Record<"view" | "bucket" | "prefix" | "search" | "key" | "version", string>
>;

export const hrefOf = (place: ConsoleRoute): string =>
  `#${new URLSearchParams(Object.entries(place).filter(([, value]) => value))}`;
export const navigateTo = (place: ConsoleRoute): void => location.assign(hrefOf(place));
export const parentPrefix = (key: string): string => key.slice(0, key.lastIndexOf("/") + 1);

export const messageOf = (error: unknown): string =>
  error instanceof Error ? error.message : String(error);

const changes = new SharedState(0);
/** Reloads all data that is on the screen. */
export const refresh = (): void => changes.set(changes.value + 1);

/** A hook that returns a number which each refresh changes. */
export const useRefreshCount = (): number => changes.use();

/** The result of a load. Both fields are absent until the first response. */
export type Loaded<T> = { readonly value?: T; readonly error?: unknown };

export function useLoad<T>(
  load: (signal: AbortSignal) => Promise<T>,
  ...inputs: unknown[]
): Loaded<T> {
  const [loaded, setLoaded] = useState<Loaded<T>>({});
  useLayoutEffect(() => setLoaded({}), inputs);
  useEffect(() => {
    const stop = new AbortController();
    load(stop.signal).then(
      (value) => stop.signal.aborted || setLoaded({ value }),
      (error: unknown) => stop.signal.aborted || setLoaded({ error }),
    );
    return () => stop.abort();
  }, [changes.use(), ...inputs]);
  return loaded;
}

export type ResultPage<Item, From> = {
  readonly items: readonly Item[];
  readonly next: From | null;
};
export type Pages<Item> = Loaded<ResultPage<Item, unknown>> & {
  readonly number: number;
  turn(by: 1 | -1): void;
};

export function usePages<Item, From>(
  load: (from: From | undefined, signal: AbortSignal) => Promise<ResultPage<Item, From>>,
): Pages<Item> {
  const [trail, setTrail] = useState<readonly From[]>([]);
  const loaded = useLoad((signal) => load(trail.at(-1), signal), trail);
  const turn = (by: 1 | -1): void =>
    setTrail(by < 0 ? trail.slice(0, -1) : trail.concat(loaded.value?.next ?? []));
  return { ...loaded, number: trail.length + 1, turn };
}

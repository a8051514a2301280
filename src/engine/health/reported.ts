/**
 * Reads the JSON that a node reported. The node may run an older or a newer release, so any field
 * may be missing or have another type.
 */

export class Reported {
  private readonly value: unknown;

  constructor(value: unknown) {
    this.value = value;
  }

  get isPresent(): boolean {
    return this.value !== undefined && this.value !== null;
  }

  get isTrue(): boolean {
    return this.value === true;
  }

  get text(): string | null {
    return typeof this.value === "string" ? this.value : null;
  }

  get number(): number | null {
    return typeof this.value === "number" ? this.value : null;
  }

  get list(): readonly Reported[] {
    return Array.isArray(this.value) ? this.value.map((each) => new Reported(each)) : [];
  }

  get texts(): readonly string[] {
    return this.list.flatMap(({ text }) => text ?? []);
  }

  get entries(): readonly (readonly [string, Reported])[] {
    return Object.entries(this.fields).map(([key, each]) => [key, new Reported(each)]);
  }

  at(...path: readonly string[]): Reported {
    return path.reduce<Reported>((found, key) => new Reported(found.fields[key]), this);
  }

  private get fields(): Readonly<Record<string, unknown>> {
    const { value } = this;
    return typeof value === "object" && value !== null ? (value as Record<string, unknown>) : {};
  }
}

export const NOTHING = new Reported(undefined);

/** The sum of a metric's samples whose labels contain `labels`; null if there are none. */
export function metricSum(metrics: string, name: string, labels = ""): number | null {
  const values = metrics
    .split("\n")
    .filter((line) => line.startsWith(`${name} `) || line.startsWith(`${name}{`))
    .filter((line) => line.includes(labels))
    .map((line) => Number(line.slice(line.lastIndexOf(" "))) || 0);
  return values.length === 0 ? null : values.reduce((sum, value) => sum + value);
}

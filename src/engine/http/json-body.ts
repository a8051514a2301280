/**
 * The JSON body of a request to the admin port. A field of the wrong type is refused, and so is one
 * that the route does not read: a misspelt `isDryRun` must not run the real thing. An empty body has
 * no fields, and a field that is null counts as absent.
 */
import { fromUtf8 } from "../base/bytes.ts";
import { EngineError, type ErrorCode } from "../base/errors.ts";
import type { HttpRequest } from "./types.ts";

export type BodyLimit = { readonly bytesMax: number; readonly tooLarge: ErrorCode };

const DEFAULT_LIMIT: BodyLimit = { bytesMax: 4_096, tooLarge: "HTTP_BODY_TOO_LARGE" };

/**
 * `read` takes the fields that the route knows. It must not act on them, because the others are
 * refused only after it returns. Only a POST has a body.
 */
export async function readJsonBody<T>(
  request: HttpRequest,
  read: (body: JsonBody) => T,
  { bytesMax, tooLarge }: BodyLimit = DEFAULT_LIMIT,
): Promise<T> {
  const bytes = request.method === "POST" ? await request.body(bytesMax, tooLarge) : null;
  const unread = new Map(bytes === null || bytes.length === 0 ? [] : fieldsOf(bytes));
  const result = read(new JsonBody(unread));
  for (const name of unread.keys())
    throw new EngineError("USAGE", `unknown field ${JSON.stringify(name)}`);
  return result;
}

/** For a route that takes no fields. */
export const readEmptyBody = (request: HttpRequest): Promise<void> =>
  readJsonBody(request, () => {});

function fieldsOf(bytes: Uint8Array): [string, unknown][] {
  let value: unknown;
  try {
    value = JSON.parse(fromUtf8(bytes));
  } catch (cause) {
    throw new EngineError("USAGE", "the body is not JSON", { cause });
  }
  if (typeof value !== "object" || value === null || Array.isArray(value))
    throw new EngineError("USAGE", "the body is not a JSON object");
  return Object.entries(value);
}

export function missingField(name: string): never {
  throw new EngineError("USAGE", `the field "${name}" is missing`);
}

/** Each field can be taken once. */
export class JsonBody {
  private readonly unread: Map<string, unknown>;

  constructor(unread: Map<string, unknown>) {
    this.unread = unread;
  }

  /** Whether a field that was not taken yet is present, even as null. */
  has(name: string): boolean {
    return this.unread.has(name);
  }

  text(name: string): string | undefined {
    return this.take(name, "a string", (value) => typeof value === "string");
  }

  texts(name: string): string[] | undefined {
    return this.take(
      name,
      "a list of strings",
      (value): value is string[] =>
        Array.isArray(value) && value.every((each) => typeof each === "string"),
    );
  }

  oneOf<T extends string>(name: string, words: readonly T[]): T | undefined {
    return this.take(name, `one of ${words.join(", ")}`, (value): value is T =>
      words.some((word) => word === value),
    );
  }

  count(name: string): number | undefined {
    return this.take(
      name,
      "a whole number, 0 or more",
      (value): value is number => Number.isSafeInteger(value) && Number(value) >= 0,
    );
  }

  /** For a number whose range the caller checks, with an error of its own. */
  integer(name: string): number | undefined {
    return this.take(name, "a whole number", (value): value is number =>
      Number.isSafeInteger(value),
    );
  }

  /** False if absent. */
  flag(name: string): boolean {
    return this.choice(name) === true;
  }

  choice(name: string): boolean | undefined {
    return this.take(name, "true or false", (value) => typeof value === "boolean");
  }

  private take<T>(name: string, what: string, is: (value: unknown) => value is T): T | undefined {
    const value = this.unread.get(name) ?? undefined;
    this.unread.delete(name);
    if (value === undefined || is(value)) return value;
    throw new EngineError("USAGE", `"${name}" must be ${what}`);
  }
}

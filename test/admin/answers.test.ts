/** The answers that the primary of the last release gave, as recorded in `fixtures/vectors/admin`. */
import { expect, test } from "bun:test";
import { type JsonRoute, ROUTES } from "../../src/engine/admin/table.ts";
import { schemaErrorIn } from "../../src/engine/base/shape.ts";

const file = new URL("../../fixtures/vectors/admin/0.10.0.json", import.meta.url);
const answers: Record<string, object> = await Bun.file(file).json();

test.each(Object.entries(answers))("the answer of 0.10.0 to %s has its shape", (route, answer) => {
  expect(schemaErrorIn(ROUTES[route as JsonRoute].answer, answer)).toBeNull();
});

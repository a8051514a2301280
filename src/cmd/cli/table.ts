/**
 * Formats text tables. Each column is as wide as its widest cell, with two spaces between columns
 * and none after the last. Width means display width in a terminal, not code units. Control
 * characters in a cell are escaped, so that it cannot fake a row.
 */
import { escapeLine } from "../../engine/base/text.ts";

export function formatTable(
  rows: readonly (readonly unknown[])[],
  options: { indent?: string } = {},
): string {
  const cells = rows.map((row) => row.map((cell) => escapeLine(String(cell))));
  const widths: number[] = [];
  for (const row of cells)
    for (const [column, cell] of row.entries())
      widths[column] = Math.max(widths[column] ?? 0, Bun.stringWidth(cell));
  const pad = (cell: string, column: number): string =>
    cell + " ".repeat((widths[column] ?? 0) - Bun.stringWidth(cell));
  return cells
    .map((row) => `${(options.indent ?? "") + row.map(pad).join("  ")}`.trimEnd())
    .join("\n");
}

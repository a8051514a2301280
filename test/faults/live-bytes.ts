/** Which bytes of an LMDB data file are in use, and for what. Shares no code with the product's readers. */

export type Span = {
  readonly kind: "meta" | "header" | "node" | "branch key" | "key" | "value" | "database" | "free";
  readonly from: number;
  readonly to: number;
};

/** Everything that the newest meta page leads to, and both meta pages. */
export function liveBytesOf(file: Buffer): Span[] {
  const pageBytes = file.readUInt32LE(48);
  const number = (at: number): number => Number(file.readBigUInt64LE(at));
  const spans: Span[] = [];
  const add = (kind: Span["kind"], from: number, length: number): void => {
    if (length > 0) spans.push({ kind, from, to: from + length });
  };
  const walk = (page: number, tree: "value" | "database" | "free"): void => {
    const base = page * pageBytes;
    if (base >= file.length) return; // an empty tree
    const offsetBytes = file.readUInt16LE(base + 20);
    add("header", base, 24 + offsetBytes);
    for (let slot = 0; slot < offsetBytes; slot += 2) {
      const node = base + 24 + file.readUInt16LE(base + 24 + slot);
      const keyBytes = file.readUInt16LE(node + 6);
      const [data, length] = [node + 8 + keyBytes, file.readUInt32LE(node)];
      add("node", node, 8);
      if (file.readUInt16LE(base + 18) === 1) {
        add("branch key", node + 8, keyBytes);
        walk(file.readUIntLE(node, 6), tree);
        continue;
      }
      add(tree === "value" ? "key" : tree, node + 8, keyBytes);
      if (file.readUInt16LE(node + 4) === 1) {
        add("node", data, 24);
        add("header", number(data) * pageBytes, 24);
        add(tree, number(data) * pageBytes + 24, length);
      } else add(tree, data, length);
      if (tree === "database") walk(number(data + 40), "value");
    }
  };
  for (const base of [0, pageBytes]) add("meta", base, 160);
  const meta = number(pageBytes + 152) > number(152) ? pageBytes : 0;
  walk(number(meta + 88), "free");
  walk(number(meta + 136), "database");
  return spans;
}

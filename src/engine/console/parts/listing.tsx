/**
 * The page for a list that the node sends whole: of keys, users, groups or policies.
 */
import type { ComponentChildren, JSX } from "preact";
import { Table } from "./elements.tsx";
import { usePages } from "./state.ts";

const PAGE_ROWS = 100;

export function Listing<Item>(props: {
  title: string;
  /** The button that creates an item. */
  create: ComponentChildren;
  columns: readonly string[];
  load(): Promise<readonly Item[]>;
  children(item: Item): JSX.Element;
}): JSX.Element {
  const pages = usePages(async (from: number | undefined = 0) => {
    const [all, end] = [await props.load(), from + PAGE_ROWS];
    return { items: all.slice(from, end), next: end < all.length ? end : null };
  });
  return (
    <>
      <div class="row">
        <h1 class="grow">{props.title}</h1>
        {props.create}
      </div>
      <section class="panel stack keys">
        <Table pages={pages} columns={[...props.columns, ""]} empty="There are none yet.">
          {props.children}
        </Table>
      </section>
    </>
  );
}

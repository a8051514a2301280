/**
 * The page for a list that the node sends whole: of keys, users, groups or policies.
 */
import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { Table } from "./elements.tsx";
import { type Pages, useLoad } from "./state.ts";

const PAGE_ROWS = 100;

export function Listing<Item>(props: {
  title: string;
  /** The button that creates an item. */
  create: ComponentChildren;
  columns: readonly string[];
  load(): Promise<readonly Item[]>;
  /** The text in which a search looks. */
  textOf(item: Item): string;
  children(item: Item): JSX.Element;
}): JSX.Element {
  const { value: all, error } = useLoad(props.load);
  const [search, setSearch] = useState("");
  const [wanted, setWanted] = useState(1);
  const found = all?.filter((item) => props.textOf(item).toLowerCase().includes(search));
  // A deletion or a search may have removed the wanted page.
  const number = Math.min(wanted, Math.ceil((found?.length || 1) / PAGE_ROWS));
  const end = number * PAGE_ROWS;
  const pages: Pages<Item> = {
    ...(found && {
      value: { items: found.slice(end - PAGE_ROWS, end), next: end < found.length ? end : null },
    }),
    error,
    number,
    turn: (by) => setWanted(number + by),
  };
  const empty = all?.length ? "No name has that text." : "There are none yet.";
  return (
    <>
      <div class="row">
        <h1 class="grow">{props.title}</h1>
        {props.create}
      </div>
      <section class="panel stack keys">
        <input
          type="search"
          aria-label="Search this list"
          placeholder="Search this list"
          onInput={(event) => setSearch(event.currentTarget.value.trim().toLowerCase())}
        />
        <Table pages={pages} columns={[...props.columns, ""]} empty={empty}>
          {props.children}
        </Table>
      </section>
    </>
  );
}

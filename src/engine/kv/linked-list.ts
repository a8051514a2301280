/**
 * A doubly linked list whose items hold the links, so each is in at most one. Moving an item to another
 * list allocates nothing, and takes the same time at any length.
 */

export type ListNode<Item extends ListNode<Item>> = {
  chain: LinkedList<Item> | null;
  before: Item | null;
  after: Item | null;
};

export class LinkedList<Item extends ListNode<Item>> {
  first: Item | null = null;
  private last: Item | null = null;

  get isEmpty(): boolean {
    return this.first === null;
  }

  /** Appends an item, after removing it from any list that it is in. */
  push(item: Item): void {
    item.chain?.delete(item);
    item.chain = this;
    item.before = this.last;
    if (this.last === null) this.first = item;
    else this.last.after = item;
    this.last = item;
  }

  /** Unlinks an item. Returns false if it is not in this list. */
  delete(item: Item): boolean {
    const { chain, before, after } = item;
    if (chain !== this) return false;
    if (before === null) this.first = after;
    else before.after = after;
    if (after === null) this.last = before;
    else after.before = before;
    item.chain = null;
    item.before = null;
    item.after = null;
    return true;
  }

  /** During iteration, only the item that was yielded last may be removed. */
  *[Symbol.iterator](): Generator<Item, undefined> {
    for (let item = this.first; item !== null;) {
      const { after } = item;
      yield item;
      item = after;
    }
  }
}

/**
 * A map for what a replay notes about its events. It keeps no more entries than a world keeps events.
 */
import { EVENTS_MAX } from "../../sim/world/causes.ts";

export class RecentMap<Key, Value> extends Map<Key, Value> {
  override set(key: Key, value: Value): this {
    if (this.size >= 2 * EVENTS_MAX)
      for (const oldest of this.keys().take(EVENTS_MAX)) this.delete(oldest);
    return super.set(key, value);
  }
}

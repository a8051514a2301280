/** Preloaded into a command, this kills it once it has passed on the first piece of the file `large`. */
import { BucketSide } from "../../src/engine/client/copier/bucket.ts";
import { DirectorySide } from "../../src/engine/client/copier/directory.ts";
import type { Side } from "../../src/engine/client/copier/side.ts";

for (const side of [BucketSide.prototype, DirectorySide.prototype] as Side[]) {
  const { open } = side;
  side.open = async function (name) {
    const content = await open.call(this, name);
    async function* pieces(): AsyncGenerator<Uint8Array> {
      for await (const piece of content.pieces) {
        yield piece;
        process.kill(process.pid, "SIGKILL");
      }
    }
    return name === "large" ? { ...content, pieces: pieces() } : content;
  };
}

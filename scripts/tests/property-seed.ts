/**
 * Gives every property test the same seed, so that a rare case cannot turn a landing red. Bun loads
 * this file before each test file. The nightly run sets `PROPERTY_SEED`, and a failure prints its seed.
 */
import * as fc from "fast-check";

const given = process.env["PROPERTY_SEED"] || "1";
if (!/^-?\d+$/.test(given)) throw new Error(`PROPERTY_SEED is ${given}, expected a whole number`);
fc.configureGlobal({ seed: Number(given) });

/**
 * x
 */
export const CONFIG_KEYS: readonly string[] = [];

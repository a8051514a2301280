/**
 * The name of the environment variable that stands in for an option.
 */
export const envVariableOf = ({ name }: { readonly name: string }): string =>
  `CAIRN_${name.toUpperCase().replaceAll("-", "_")}`;

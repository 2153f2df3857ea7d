/** Passes the options of `withAddress` from `train` to the `serve` process that it starts. */

const NAMES = ['host', 'port', 'announce', 'trustProxy', 'allowOrigin', 'tls', 'tlsCert', 'tlsKey'] as const;

/** Undefined if the run stays on this machine. */
export function addressArgumentsOf(options: Partial<Record<(typeof NAMES)[number], unknown>>): string[] | undefined {
  if ((options.host ?? options.announce) === undefined) return undefined;
  return NAMES.flatMap((name) =>
    [options[name] ?? []].flat().map((value) => `--${name.replace(/[A-Z]/, '-$&').toLowerCase()}=${value}`),
  );
}

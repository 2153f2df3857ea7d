import { type Command, InvalidArgumentError, Option } from 'commander';
import { PUBLIC_ADDRESS, WEB_ORIGIN } from '../../api/address-patterns.ts';
import { PREFERENCES } from '../../exchange/protocol/run-file/market.ts';
import { MAX_STREAMS } from '../../exchange/protocol/streams.ts';
import { DEVICE_OPTIONS, ENGINE_OPTIONS } from '../../ml/engine-choice/options.ts';
import { parseAmount } from '../../util/format.ts';

/** Argument parsers and shared options. Commander prefixes a parser's error with the option and its value. */

export const whole =
  (low: number, high: number) =>
  (text: string): number => {
    const value = Number(text);
    if (/^[1-9]\d{0,2}\.000$/.test(text.trim()))
      throw new InvalidArgumentError(`It is ambiguous. Write ${value} or ${1_000 * value}.`);
    if (text.trim() === '' || !Number.isInteger(value) || value < low || value > high) {
      throw new InvalidArgumentError(`It must be a whole number from ${low} to ${high}.`);
    }
    return value;
  };
export const number =
  (low: number, high: number) =>
  (text: string): number => {
    const value = Number(text);
    if (text.trim() === '' || !(value >= low && value <= high)) {
      throw new InvalidArgumentError(`It must be a number from ${low} to ${high}.`);
    }
    return value;
  };
export const like =
  (pattern: RegExp, rule: string) =>
  (text: string): string => {
    if (!pattern.test(text)) throw new InvalidArgumentError(rule);
    return text;
  };
export const credits = like(/^(?=.*[1-9])\d{1,10}(?:\.\d{1,6})?$/, 'It must be a positive amount, such as 20 or 0.5.');
/** Parses a number such as 350M, 107B or 2T. */
export const amount = (text: string): number => {
  const result = parseAmount(text);
  if (!(result > 0)) throw new InvalidArgumentError('It must be like 350M, 107B or 2T.');
  return result;
};
/** Parses 5mbit, 5Mbit/s or 800kbit into bit/s. */
const bitRate = (text: string): number => {
  const [, value, prefix = '', unit = ''] =
    /^(\d+(?:\.\d+)?)\s*([kmg]?)(bit|b|bytes?)?(?:\/s|ps)?$/i.exec(text.trim()) ?? [];
  if (value === undefined || (Number(value) > 0 && prefix === '' && unit === ''))
    throw new InvalidArgumentError('It must be like 5Mbit/s or 800kbit/s.');
  const bitsPerS = Number(value) * { '': 1, k: 1e3, m: 1e6, g: 1e9 }[prefix.toLowerCase()]!;
  if (bitsPerS > 0 && unit.toLowerCase() !== 'bit') {
    const bits = `${prefix.toUpperCase().replace('K', 'k')}bit/s`;
    throw new InvalidArgumentError(
      `Bits or bytes? Write ${value}${bits}; or, if you mean bytes, ${8 * Number(value)}${bits}.`,
    );
  }
  return bitsPerS;
};
/** Parses a bandwidth into Mbit/s. */
export const rate = (text: string): number => {
  const bitsPerS = bitRate(text);
  if (bitsPerS < 1) throw new InvalidArgumentError('It must be greater than zero, like 5Mbit/s or 800kbit/s.');
  return bitsPerS / 1e6;
};
/** Below this bandwidth, sending one chunk takes longer than most connections stay open. */
const MIN_LIMIT_BITS_PER_S = 50_000;
/** Parses a bandwidth limit into bit/s. */
export const linkCap = (text: string): number => {
  const bitsPerS = bitRate(text);
  if (bitsPerS < MIN_LIMIT_BITS_PER_S)
    throw new InvalidArgumentError('It must be 50kbit/s or more: at lower rates, transfers time out.');
  return bitsPerS;
};
const DURATION = /^(\d+(?:\.\d+)?)\s*([smhd])$/;
const UNIT_S: Readonly<Record<string, number>> = { s: 1, m: 60, h: 3_600, d: 86_400 };
/** Parses a duration such as 30m into seconds. */
export const duration = (text: string): number => {
  const [, count, unit = 's'] = DURATION.exec(text) ?? [];
  const value = Number(count) * UNIT_S[unit]!;
  if (!(value >= 1 && value <= 3.2e9)) throw new InvalidArgumentError('It must be like 30m, 24h or 7d.');
  return value;
};
/** Parses a timeout into seconds, from a number of seconds or a duration such as 30m. */
export const seconds =
  (low: number, high: number) =>
  (text: string): number => {
    const [, count = text, unit = 's'] = DURATION.exec(text) ?? [];
    const value = Number(count) * UNIT_S[unit]!;
    if (text.trim() === '' || !(value >= low && value <= high))
      throw new InvalidArgumentError(`It must be from ${low} to ${high} seconds, written like 90, 90s or 5m.`);
    return value;
  };
export const collect = (value: string, before: readonly string[] | undefined): readonly string[] => [
  ...(before ?? []),
  value,
];

const collectLike =
  (pattern: RegExp, rule: string) =>
  (value: string, before: readonly string[] | undefined): readonly string[] =>
    collect(like(pattern, rule)(value), before);
export const collectAddress = collectLike(
  PUBLIC_ADDRESS,
  'It must be like my.name.example:7420 or https://my.name.example. Heliotrope cannot be served under a path.',
);
export const collectOrigin = collectLike(WEB_ORIGIN, 'It must be like https://example.org, without a path.');

/** Collects repeated `name=value` arguments. */
export const pairs = (
  text: string,
  before: Readonly<Record<string, string>> | undefined,
): Readonly<Record<string, string>> => {
  const [, name, value] = /^([^=]+)=(.+)$/.exec(text) ?? [];
  if (name === undefined) throw new InvalidArgumentError('It must be like tier=gold.');
  return { ...before, [name]: value! };
};

/** Parses `48.0,7.85` as degrees north and east. */
export const coordinates = (text: string): { readonly latitudeDeg: number; readonly longitudeDeg: number } => {
  const [latitudeDeg, longitudeDeg, ...more] = text
    .split(',')
    .map((part) => (part.trim() === '' ? Number.NaN : Number(part)));
  if (more.length > 0 || !(Math.abs(latitudeDeg!) <= 90) || !(Math.abs(longitudeDeg!) <= 180))
    throw new InvalidArgumentError('It must be latitude and longitude in degrees, as 48.0,7.85.');
  return { latitudeDeg: latitudeDeg!, longitudeDeg: longitudeDeg! };
};

export const JSON_OPTION = ['--json', 'print the result as one JSON object on stdout'] as const;
export const ISLANDS_OPTION = [
  '--islands <n>',
  'number of islands; overrides `islands` in the run file',
  whole(1, 1_000),
] as const;
export const STREAMS_OPTION = [
  '--streams <n>',
  'parallel TCP connections to the host, for fast links with high latency; default: 1',
  whole(1, MAX_STREAMS),
] as const;
export const reconnectTimeoutOption = (defaultS: number): Option =>
  new Option('--reconnect-timeout <seconds>', 'how long to retry while the coordinator is unreachable')
    .argParser(seconds(0, 1e7))
    .default(defaultS);
export const exitOnStdinCloseOption = (description = 'stop when stdin is closed'): Option =>
  new Option('--exit-on-stdin-close', description);
export const deviceOption = (): Option =>
  new Option('--device <name>', 'device to train on; auto picks the fastest that passes a self-test')
    .choices(DEVICE_OPTIONS)
    .default('auto');
export const engineOption = (): Option =>
  new Option('--engine <name>', 'engine to train with; default: the fastest on the device').choices(ENGINE_OPTIONS);
export const YES_OPTION = ['--yes', 'download PyTorch without asking, if it is needed'] as const;

/** Adds `--json`, and calls `onJson` before the action if it is set. */
export const withJson = (command: Command, onJson: () => void): Command =>
  command.option(...JSON_OPTION).hook('preAction', (_, self) => {
    if (self.opts().json === true) onJson();
  });

/** Adds the options for the listen address, the public address and TLS. */
export const withAddress = (command: Command, port: number): Command =>
  command
    .option('--host <address>', 'address to listen on; default: the previous one, or 127.0.0.1')
    .option(
      '--port <n>',
      `port to listen on; 0 picks a free one; default: the previous one, or ${port}`,
      whole(0, 65_535),
    )
    .option(
      '--announce <address>',
      'public address to put into invitations, as HOST:PORT, or https://HOST behind a TLS proxy; may be repeated',
      collectAddress,
    )
    .option(
      '--trust-proxy <network>',
      'address or network of a reverse proxy on another machine, for per-client rate limits; may be repeated',
      collect,
    )
    .option(
      '--allow-origin <origin>',
      'origin of a web page that may connect, like https://example.org; may be repeated',
      collectOrigin,
    )
    .addOption(
      new Option(
        '--tls <kind>',
        'self-signed: generate a certificate and pin it in each invitation (default except on loopback). none: a proxy terminates TLS',
      ).choices(['self-signed', 'none']),
    )
    .option('--tls-cert <file>', 'TLS certificate (PEM)')
    .option('--tls-key <file>', 'private key of --tls-cert (PEM)');

/** Keeps an order open, for runs that can wait until providers have solar power. */
export const keepOpenOption = (): Option =>
  new Option('--keep-open', 'keep the order open until the run ends; default: two minutes');

/** Adds the options for a tenant's requirements on rented islands. */
export const withConditions = (command: Command): Command =>
  command
    .option('--max-carbon <g/kWh>', "maximum carbon intensity of an island's electricity", number(0, 10_000))
    .option('--max-price <credits>', 'maximum total price per million tokens')
    .addOption(new Option('--prefer <what>', 'how to rank matching islands; default: price').choices(PREFERENCES))
    .option('--min-speed <tokens/s>', 'minimum throughput of each island on this model', number(0, 1e12))
    .option('--min-uplink <rate>', 'minimum upload bandwidth of each island: 20Mbit/s', rate)
    .option(
      '--min-reliability <share>',
      'minimum share of past leases that a provider has fulfilled: 0.8',
      number(0, 1),
    )
    .option('--gpu <name>', 'allowed GPU model (rtx4090), vendor (nvidia), or any; may be repeated', collect)
    .option('--min-gpu-memory <GB>', 'minimum memory of each GPU', number(0, 1e6))
    .option('--region <name>', 'allowed region; may be repeated', collect)
    .option('--attribute <name=value>', 'attribute that an offer must have; may be repeated', pairs)
    .option('--signed-by <key>', "auditor who must have verified the islands' throughput; may be repeated", collect)
    .option('--hours <from-until>', 'rent only during these hours: 22:00-06:00')
    .option('--sdl <file>', 'read requirements from an Akash SDL file: memory, GPU, region, hourly price');

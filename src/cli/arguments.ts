import { type Command, InvalidArgumentError, Option } from 'commander';
import { PREFERENCES } from '../protocol/run-file-market.ts';

/** How arguments of commands are read. What cannot be is told with the option that it was given for. */

export const whole =
  (low: number, high: number) =>
  (text: string): number => {
    const value = Number(text);
    if (!Number.isInteger(value) || value < low || value > high) {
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
export const AMOUNT = /^(\d+(?:\.\d+)?)\s*([kMBT]?)$/i;
/** 350M, 107B, 2T. */
export const amount = (text: string): number => {
  const [, value, unit] = AMOUNT.exec(text) ?? [];
  const result =
    Number(value) * { '': 1, K: 1e3, M: 1e6, B: 1e9, T: 1e12 }[unit?.toUpperCase() as '' | 'K' | 'M' | 'B' | 'T'];
  if (!(result > 0)) throw new InvalidArgumentError('It must be like 350M, 107B or 2T.');
  return result;
};
/** 5mbit, 5Mbit/s, 800kbit: in bit/s. */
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
/** How fast a link is, in Mbit/s. */
export const rate = (text: string): number => {
  const bitsPerS = bitRate(text);
  if (bitsPerS < 1) throw new InvalidArgumentError('It must be more than nothing, like 5Mbit/s or 800kbit/s.');
  return bitsPerS / 1e6;
};
/** Below it a piece takes longer than most connections stay open. */
const LEAST_CAP_BITS_PER_S = 50_000;
/** What may be used of a link, in bit/s. */
export const linkCap = (text: string): number => {
  const bitsPerS = bitRate(text);
  if (bitsPerS < LEAST_CAP_BITS_PER_S)
    throw new InvalidArgumentError('It must be 50kbit/s or more: with less, nothing of a model arrives.');
  return bitsPerS;
};
/** Seconds. */
export const duration = (text: string): number => {
  const [, value, unit] = /^(\d+(?:\.\d+)?)\s*([smhd])$/.exec(text) ?? [];
  const seconds = Number(value) * { s: 1, m: 60, h: 3_600, d: 86_400 }[unit as 's' | 'm' | 'h' | 'd'];
  if (!(seconds >= 1 && seconds <= 3.2e9)) throw new InvalidArgumentError('It must be like 30m, 24h or 7d.');
  return seconds;
};
export const collect = (value: string, before: readonly string[] | undefined): readonly string[] => [
  ...(before ?? []),
  value,
];

const collectLike =
  (pattern: RegExp, rule: string) =>
  (value: string, before: readonly string[] | undefined): readonly string[] =>
    collect(like(pattern, rule)(value), before);
/** What others find a host by goes into links: an address that is none makes links that lead nowhere. */
export const collectAddress = collectLike(
  /^(\[[\da-f:.]+\]|[\w.-]+)(:\d{1,5})?$/i,
  'It must be like my.name.example:7420, without https://.',
);
/** As browsers name the site of a page. */
export const collectOrigin = collectLike(
  /^[a-z][a-z\d+.-]*:\/\/[^/\s]+$/i,
  'It must be like https://example.org, without a path.',
);

/** `tier=gold`, again and again. */
export const pairs = (
  text: string,
  before: Readonly<Record<string, string>> | undefined,
): Readonly<Record<string, string>> => {
  const [, name, value] = /^([^=]+)=(.+)$/.exec(text) ?? [];
  if (name === undefined) throw new InvalidArgumentError('It must be like tier=gold.');
  return { ...before, [name]: value! };
};

/** Where a command listens, and how others reach it. */
export const withAddress = (command: Command, port: number): Command =>
  command
    .option('--host <address>', 'address to listen on; default: 127.0.0.1, or the last one')
    .option(
      '--port <n>',
      `port to listen on; 0 takes any free one; default: ${port}, or the last one`,
      whole(0, 65_535),
    )
    .option(
      '--announce <address>',
      'public address to put into invitations, as HOST:PORT; may be repeated',
      collectAddress,
    )
    .option(
      '--allow-origin <origin>',
      'origin of a web page that may connect, like https://example.org; may be repeated',
      collectOrigin,
    )
    .addOption(
      new Option(
        '--tls <kind>',
        'self-signed: make a certificate, whose fingerprint is in each invitation (default for any address but loopback). none: a proxy encrypts',
      ).choices(['self-signed', 'none']),
    )
    .option('--tls-cert <file>', 'encrypt with this certificate (PEM)')
    .option('--tls-key <file>', 'private key of --tls-cert (PEM)');

/** Orders are for now or never; some runs have the time to wait for the sun of others. */
export const STAND = ['--stand', 'wait for islands as long as the run lasts; default: two minutes'] as const;

/** What a tenant asks of the islands that he rents. */
export const withConditions = (command: Command): Command =>
  command
    .option('--max-carbon <g/kWh>', 'the most that their power may emit', number(0, 10_000))
    .option('--max-price <credits>', 'the most that a million tokens may cost, all in all')
    .addOption(
      new Option('--prefer <what>', 'of the islands that fit, which come first; default: price').choices(PREFERENCES),
    )
    .option('--min-speed <tokens/s>', 'how fast each has to be for this model', number(0, 1e12))
    .option('--min-uplink <rate>', 'how fast each has to send: 20Mbit/s', rate)
    .option('--min-reliability <share>', 'of the leases of a provider, how many he has to have kept: 0.8', number(0, 1))
    .option('--region <name>', 'where they may be; may be repeated', collect)
    .option('--attribute <name=value>', 'what their providers have to say of them; may be repeated', pairs)
    .option('--signed-by <key>', 'an auditor who has to have measured them again; may be repeated', collect)
    .option('--hours <from-until>', 'only then: 22:00-06:00')
    .option('--sdl <file>', 'machines as a deployment for Akash asks for them: memory, GPU, place, price an hour');

/**
 * The options that have no effect in some modes of their command, for the CLI and the public API. They cause
 * warnings. A test requires that every option of every command is classified.
 */
import type { Job } from '../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../exchange/protocol/run-file/run-kind.ts';
import { type NoEffectRule, noEffectWarnings } from '../util/no-effect.ts';

/** All option values, including defaults, and the command's first `argument`. */
type Call = Readonly<Record<string, unknown>>;
type Rule = NoEffectRule<Call>;

const isSet = (value: unknown): boolean => value !== undefined && value !== false;
const flagOf = (name: string): string => `--${name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;

const needs = (option: string, names: readonly string[]): Rule => ({
  names,
  when: (call) => !isSet(call[option]),
  why: `without ${flagOf(option)}`,
});

const overriddenBy = (option: string, names: readonly string[]): Rule => ({
  names,
  when: (call) => isSet(call[option]),
  why: `with ${flagOf(option)}`,
});

const TLS = overriddenBy('tlsCert', ['tls']);
const NO_JSON: Rule = { names: ['json'], when: () => true, why: "on this command's result" };
const CSV = overriddenBy('csv', ['json']);
const CREDIT_NOTE: Rule = {
  names: ['note'],
  when: ({ addCredits, removeCredits }) => !isSet(addCredits ?? removeCredits),
  why: 'without --add-credits or --remove-credits',
};
const GREEDY_DECODING: readonly Rule[] = [
  {
    names: ['topK', 'topP', 'seed'],
    when: ({ temperature }) => temperature === 0,
    why: 'with --temperature 0, which always takes the most likely token',
  },
  {
    names: ['temperature', 'topP', 'seed'],
    when: ({ topK, temperature }) => topK === 1 && temperature !== 0,
    why: 'with --top-k 1, which always takes the most likely token',
  },
];

const hostsOneRun = ({ argument, resume, settings, data, set }: Call): boolean =>
  isSet(argument ?? resume ?? settings ?? data ?? set);
const isForRent = ({ market, price, prices, gracePeriod }: Call): boolean =>
  [market, price, prices, gracePeriod].some(isSet);
const isLink = ({ argument }: Call): boolean => String(argument).includes('://');

export const OPTION_RULES: Readonly<Record<string, readonly Rule[]>> = {
  train: [
    {
      names: [
        ...['keepOpen', 'market', 'maxCarbon', 'maxPrice', 'prefer', 'minSpeed', 'minUplink', 'minReliability'],
        ...['region', 'attribute', 'signedBy', 'hours', 'sdl'],
      ],
      when: ({ on }) => on === undefined,
      why: 'without --on market',
    },
    {
      names: ['port', 'trustProxy', 'allowOrigin', 'tls', 'tlsCert', 'tlsKey'],
      when: ({ on, host, announce }) => on === undefined && !isSet(host) && !isSet(announce),
      why: 'without --host or --on market',
      or: 'add --host 0.0.0.0 to let other machines join',
    },
    { names: ['homes', 'speed', 'torch', 'yes'], when: ({ on }) => on === 'market', why: 'on rented islands' },
    overriddenBy('dryRun', ['homes', 'speed', 'torch']),
    {
      names: ['islands'],
      when: ({ homes, on, dryRun }) => isSet(homes) && !isSet(on) && !isSet(dryRun),
      why: 'with --homes, which starts one island in each home',
    },
    TLS,
  ],
  serve: [
    {
      names: ['islands', 'linger', 'continue', 'json', 'verbose'],
      when: (call) => !hostsOneRun(call),
      why: 'without a run file',
    },
    { names: ['market'], when: hostsOneRun, why: 'on a host of one run', or: 'rent with `heliotrope market order`' },
    {
      names: ['maxRuns', 'peerAddress'],
      when: ({ store, blobs }) => !isSet(store) || !isSet(blobs),
      why: 'unless hosts share --store and --blobs',
    },
    {
      names: ['maxRuns', 'peerAddress'],
      when: (call) => hostsOneRun(call) && !isSet(call.standby),
      why: 'on a host of one run without --standby',
    },
    {
      names: ['storeTimeout'],
      // A resumed run remembers its stores.
      when: (call) => isSet(call.argument) && ![call.store, call.blobs, call.continue, call.standby].some(isSet),
      why: 'without --store or --blobs',
    },
    overriddenBy('resume', ['continue']),
    overriddenBy('jsonl', ['log', 'json']),
    TLS,
  ],
  join: [
    {
      names: [
        ...['name', 'threads', 'device', 'engine', 'yes', 'state', 'site', 'contract', 'data', 'epsilon', 'dataCache'],
        ...[
          'at',
          'reconnectTimeout',
          'evaluate',
          'role',
          'fetch',
          'compare',
          'exitOnStdinClose',
          'quiet',
          'trace',
          'bindAddress',
          'listen',
          'maxUp',
        ],
        ...['maxDown', 'streams', 'publicName', 'publicRegion', 'allowUnmasked'],
      ],
      when: ({ argument }) => argument === undefined,
      why: 'on the list of runs',
      or: 'give an invitation or a join code',
    },
    { names: ['at'], when: isLink, why: "with an invitation link, which has the host's address" },
    {
      names: [
        ...['name', 'state', 'dataCache', 'evaluate', 'role', 'trace', 'listen', 'maxUp', 'streams'],
        ...['publicName', 'publicRegion'],
      ],
      when: ({ argument }) => /[#&]verifier=/.test(String(argument)),
      why: "with a verifier's link",
    },
    needs('data', ['epsilon', 'fetch', 'compare', 'allowUnmasked']),
    {
      names: ['listen'],
      when: ({ listen, data }) => isSet(listen) && isSet(data),
      why: 'with --data, because updates from local data go only to the host',
    },
  ],
  provide: [
    overriddenBy('uninstall', [
      ...['terminal', 'name', 'town', 'lat', 'lon', 'timeZone', 'pvPeak', 'tilt', 'facing', 'exportLimit', 'battery'],
      ...[
        'reserve',
        'quietHours',
        'power',
        'monthlyData',
        'mode',
        'idleOnly',
        'meter',
        'homeAssistant',
        'evcc',
        'tokenFile',
        'market',
      ],
      ...[
        'price',
        'prices',
        'gracePeriod',
        'threads',
        'region',
        'uplink',
        'attribute',
        'exitOnStdinClose',
        'device',
        'engine',
      ],
      ...['force', 'install', 'gridRegion'],
    ]),
    needs('uninstall', ['keepKey']),
    { names: ['region', 'uplink', 'attribute'], when: (call) => !isForRent(call), why: 'without --market' },
    overriddenBy('install', ['exitOnStdinClose']),
    {
      names: ['threads', 'exitOnStdinClose'],
      when: (call) => !isForRent(call) && ![call.page, call.lan, call.port].some(isSet),
      why: 'without --market or --page',
    },
    {
      names: ['tilt', 'facing'],
      when: ({ pvPeak, meter, homeAssistant, evcc }) =>
        pvPeak === undefined ? [meter, homeAssistant, evcc].some(isSet) : !/[1-9]/.test(String(pvPeak)),
      why: 'without the peak power of the solar panels',
      or: 'set --pv-peak',
    },
  ],
  sample: GREEDY_DECODING,
  chat: [
    overriddenBy('serve', ['system', 'tokens', 'temperature', 'topK', 'topP', 'seed']),
    needs('serve', ['host', 'port', 'apiKey']),
    ...GREEDY_DECODING,
  ],
  export: [{ names: ['type'], when: ({ format }) => format !== 'gguf', why: 'without --format gguf' }],
  invite: [
    overriddenBy('list', ['role', 'expires', 'uses', 'revoke', 'evict']),
    overriddenBy('revoke', ['role', 'expires', 'uses']),
    needs('revoke', ['evict']),
    { names: ['uses'], when: ({ role }) => role === 'verifier', why: 'with --role verifier' },
    { names: ['uses', 'expires'], when: ({ role }) => role === 'worker', why: 'with --role worker' },
  ],
  relay: [TLS],
  dashboard: [NO_JSON],
  completion: [NO_JSON],
  'site audit': [overriddenBy('html', ['csv', 'json']), CSV],
  'community serve': [TLS, NO_JSON],
  'market serve': [TLS, NO_JSON],
  'market plan': [
    { names: ['prefer'], when: () => true, why: 'on which offers match', or: 'use `heliotrope market quote`' },
  ],
  'community set': [CREDIT_NOTE],
  'community set-group': [CREDIT_NOTE],
  'market resell': [overriddenBy('keep', ['premium', 'from'])],
  'ledger statement': [CSV],
  'ledger receipts': [CSV],
};

/**
 * Warnings for a command line.
 * @param given the options that the user set, as opposed to defaults
 */
export const flagWarnings = (command: string, call: Call, given: readonly string[]): readonly string[] =>
  noEffectWarnings(OPTION_RULES[command] ?? [], given, call, (name) =>
    flagOf(call[name] === false ? `no-${name}` : name),
  );

const namesSetIn = (options: object): readonly string[] =>
  Object.entries(options).flatMap(([name, value]) => (isSet(value) ? [name] : []));

/** Warnings for a call of the public API, whose options have the names of the flags. */
export const optionWarnings = (operation: string, argument: unknown, options: object): readonly string[] =>
  flagWarnings(operation, { ...options, argument }, namesSetIn(options)).map((warning) =>
    warning.replace(
      /--([a-z-]+)/g,
      (_, flag: string) => `\`${flag.replace(/-./g, (part) => part[1]!.toUpperCase())}\``,
    ),
  );

/** Options of `join` that depend on the run, which the island learns from the host. */
const JOINED_RUN_RULES: readonly NoEffectRule<Job>[] = [
  {
    names: ['role'],
    when: (job) => runKindOf(job).name !== 'rl',
    why: 'because this run is not reinforcement learning',
  },
  {
    names: ['listen'],
    when: ({ outer }) => outer.topology !== 'butterfly',
    why: "because this run's outer.topology is not butterfly",
  },
];

export const joinedRunWarnings = (options: object, job: Job): readonly string[] =>
  noEffectWarnings(JOINED_RUN_RULES, namesSetIn(options), job, flagOf);

/** Which folder of src/ may import which. `scripts/test/check-dependencies.mjs` applies these rules and finds folder cycles. */

const BASE = ['util', 'formats', 'protocol', 'model-metrics'];
const LIBRARIES = [
  ...BASE,
  'data',
  'ml',
  'outer',
  'model-layout',
  'combinations',
  'privacy',
  'energy',
  'meters',
  'plan',
];
const CORE = [...LIBRARIES, 'net', 'data-loading', 'coordinator', 'island'];
const SUPPORT = [...CORE, 'hub', 'api-schemas', 'accelerator', 'simulate', 'config', 'report', 'market'];
const RUN_PARTS = [...SUPPORT, 'provider', 'rl', 'engine-choice', 'run-folder', 'listener'];
const SERVICES = [...RUN_PARTS, 'relay', 'run', 'launch', 'artifacts', 'predict'];

/** Each top-level folder, with the others that it may import. docs/design/architecture.md describes them. */
export const ALLOWED_IMPORTS = {
  util: [],
  formats: ['util'],
  protocol: ['util'],
  'model-metrics': ['util', 'protocol'],
  data: ['util', 'formats'],
  ml: ['util', 'formats', 'data'],
  outer: ['util', 'protocol'],
  'model-layout': ['util', 'protocol', 'ml', 'outer'],
  combinations: ['util', 'protocol', 'outer'],
  privacy: ['util', 'protocol'],
  energy: BASE,
  meters: [...BASE, 'energy'],
  plan: [...BASE, 'outer'],
  net: BASE,
  'data-loading': [...BASE, 'data', 'net'],
  hub: [...BASE, 'data', 'ml', 'combinations', 'data-loading'],
  coordinator: [...BASE, 'outer', 'combinations', 'privacy', 'energy', 'net'],
  island: [...LIBRARIES, 'net', 'data-loading'],
  'api-schemas': [...BASE, 'energy', 'coordinator'],
  accelerator: CORE,
  simulate: CORE,
  config: [...CORE, 'hub', 'simulate'],
  report: [...CORE, 'hub', 'api-schemas', 'simulate', 'config'],
  market: [...CORE, 'config', 'report'],
  provider: SUPPORT,
  rl: [...CORE, 'api-schemas', 'report'],
  'engine-choice': SUPPORT,
  'run-folder': SUPPORT,
  listener: [...BASE, 'net', 'run-folder'],
  migrations: [...BASE, 'coordinator', 'run-folder'],
  relay: [...SUPPORT, 'listener'],
  run: RUN_PARTS,
  launch: [...RUN_PARTS, 'run'],
  artifacts: [...RUN_PARTS, 'run'],
  predict: [...RUN_PARTS, 'run'],
  client: [...SUPPORT, 'run-folder'],
  host: SERVICES,
  'provider-page': [...SERVICES, 'host'],
  api: [...SERVICES, 'host', 'client'],
  cli: [...SERVICES, 'host', 'provider-page', 'client', 'api'],
};

const layers = Object.entries(ALLOWED_IMPORTS).map(([folder, allowed]) => ({
  name: `imports-of-${folder}`,
  from: { path: `^src/${folder}/` },
  to: { path: '^(src/[^/]+/|bench/|test/)', pathNot: `^src/(${[folder, 'migrations', ...allowed].join('|')})/` },
}));

const rules = [
  { name: 'no-circular', from: {}, to: { circular: true } },
  { name: 'no-unresolved', from: {}, to: { couldNotResolve: true } },
  ...layers,
  {
    name: 'pure-modules',
    comment: 'Time, randomness and I/O are passed in as arguments.',
    from: {
      path: '^src/(outer|combinations|protocol|model-metrics|energy|formats|market/core|privacy|plan|simulate|coordinator/(core|features)|island/core)/',
      pathNot: '^src/energy/sources/|^src/util/formats/table-file\\.ts$|/features/[^/]+/server[^/]*\\.ts$',
    },
    to: { dependencyTypes: ['core'], pathNot: '^(node:)?crypto$' },
  },
  {
    name: 'pure-modules-write-no-files',
    from: {
      path: '^src/(outer|combinations|protocol|energy|formats|market/core|privacy|plan)/',
      pathNot: '^src/energy/sources/',
    },
    to: { path: '^src/util/(files|file-lock|threads|processes)\\.ts$' },
  },
  {
    name: 'market-core-knows-no-training',
    from: { path: '^src/market/core/' },
    to: { path: '^src/', pathNot: '^src/(market/core|protocol|util)/' },
  },
  {
    name: 'core-imports-no-feature',
    comment: 'A plain DiLoCo merge can be read without the optional features.',
    from: { path: '^src/(coordinator/(core|server)|island/core)/' },
    to: { path: '^src/[^/]+/features/' },
  },
  {
    name: 'fault-handling-has-one-entry-point',
    from: { path: '^src/', pathNot: '^src/coordinator/core/(faults/|events\\.ts$)' },
    to: { path: '^src/coordinator/core/faults/', pathNot: '/faults/(index|state)\\.ts$' },
  },
  {
    name: 'history-lives-in-migrations',
    comment: 'Only the functions that open stored data convert it.',
    from: {
      pathNot: [
        'src/migrations/',
        'src/coordinator/config/run-file.ts',
        'src/coordinator/config/written-keys.ts',
        'src/coordinator/store/sql-store.ts',
        'src/coordinator/run/views/ended-run.ts',
        'src/host/failover/presence.ts',
        'src/host/failover/tables.ts',
      ].map((file) => `^${file}`),
    },
    to: { path: '^src/migrations/' },
  },
  {
    name: 'sun-is-standalone',
    comment: 'heliotrope/sun is imported on its own, without dependencies.',
    from: { path: '^src/energy/sun/' },
    to: { pathNot: '^src/(energy/sun/|util/errors\\.ts$)' },
  },
];

export default {
  forbidden: rules.map((rule) => ({ severity: 'error', ...rule })),
  options: {
    doNotFollow: { path: 'node_modules' },
    tsPreCompilationDeps: true,
    enhancedResolveOptions: {
      exportsFields: ['exports'],
      conditionNames: ['import', 'node', 'default', 'types'],
      extensions: ['.ts', '.js', '.mjs', '.json'],
    },
    parser: 'swc',
  },
};

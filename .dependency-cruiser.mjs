/** Which module of src/ may import which. `scripts/test/check-dependencies.mjs` applies these rules and finds folder cycles. */

const BASE = ['util', 'util/formats', 'exchange/protocol', 'ml/metrics'];
const LIBRARIES = [
  ...BASE,
  ...['data', 'ml', 'ml/layout', 'exchange/outer', 'exchange/combinations', 'exchange/privacy'],
  ...['energy', 'energy/meters', 'api/plan'],
];
const CORE = [...LIBRARIES, 'exchange/net', 'data/loading', 'coordinator', 'island'];
const SETTINGS = ['data/hub', 'api/simulate', 'coordinator/config'];
const SUPPORT = [...CORE, ...SETTINGS, 'api/schemas', 'ml/accelerator', 'coordinator/report', 'market'];
const RUN_PARTS = [
  ...SUPPORT,
  'energy/provider',
  'coordinator/rl',
  'ml/engine-choice',
  'coordinator/run-folder',
  'host/listener',
];
const RUN = [...RUN_PARTS, 'data/preparation', 'coordinator/run'];
const SERVICES = [...RUN, 'exchange/relay', 'api/launch', 'ml/artifacts', 'ml/predict'];

/**
 * Each module, with the others that it may import. A module is a folder without the modules inside it.
 * docs/design/architecture.md describes them.
 */
export const ALLOWED_IMPORTS = {
  util: [],
  'util/formats': ['util'],
  'exchange/protocol': ['util'],
  'ml/metrics': ['util', 'exchange/protocol'],
  data: ['util', 'util/formats'],
  ml: ['util', 'util/formats', 'data'],
  'exchange/outer': ['util', 'exchange/protocol'],
  'ml/layout': ['util', 'exchange/protocol', 'ml', 'exchange/outer'],
  'exchange/combinations': ['util', 'exchange/protocol', 'exchange/outer'],
  'exchange/privacy': ['util', 'exchange/protocol'],
  energy: BASE,
  'energy/meters': [...BASE, 'energy'],
  'api/plan': [...BASE, 'exchange/outer'],
  'exchange/net': BASE,
  'data/loading': [...BASE, 'data', 'exchange/net'],
  'data/hub': [...BASE, 'data', 'ml', 'exchange/combinations', 'data/loading'],
  coordinator: [...BASE, 'exchange/outer', 'exchange/combinations', 'exchange/privacy', 'energy', 'exchange/net'],
  island: [...LIBRARIES, 'exchange/net', 'data/loading'],
  'api/schemas': [...BASE, 'energy', 'coordinator'],
  'ml/accelerator': CORE,
  'api/simulate': CORE,
  'coordinator/config': [...CORE, 'data/hub', 'api/simulate'],
  'coordinator/report': [...CORE, ...SETTINGS, 'api/schemas'],
  market: [...CORE, 'coordinator/config', 'coordinator/report'],
  'energy/provider': SUPPORT,
  'coordinator/rl': [...CORE, 'api/schemas', 'coordinator/report'],
  'ml/engine-choice': SUPPORT,
  'coordinator/run-folder': SUPPORT,
  'host/listener': [...BASE, 'exchange/net', 'coordinator/run-folder'],
  migrations: [...BASE, 'exchange/outer', 'coordinator', 'coordinator/run-folder'],
  'exchange/relay': [...SUPPORT, 'host/listener'],
  'data/preparation': RUN_PARTS,
  'coordinator/run': RUN,
  'api/launch': RUN,
  'ml/artifacts': RUN,
  'ml/predict': RUN,
  'api/client': [...SUPPORT, 'coordinator/run-folder'],
  host: SERVICES,
  'energy/provider-page': [...SERVICES, 'host'],
  api: [...SERVICES, 'host', 'api/client'],
  cli: [...SERVICES, 'host', 'energy/provider-page', 'api/client', 'api'],
};

/** A regular expression for the files of these modules. @type {(...modules: string[]) => string} */
function filesOf(...modules) {
  const patterns = modules.map((module) => {
    const inside = Object.keys(ALLOWED_IMPORTS).filter((other) => other.startsWith(`${module}/`));
    return `${inside.map((other) => `(?!${other}/)`).join('')}${module}/`;
  });
  return `^src/(?:${patterns.join('|')})`;
}

const layers = Object.entries(ALLOWED_IMPORTS).map(([module, allowed]) => ({
  name: `imports-of-${module}`,
  from: { path: filesOf(module) },
  to: { path: '^(src/[^/]+/|bench/|test/)', pathNot: filesOf(module, 'migrations', ...allowed) },
}));

const PURE = [
  ...['exchange/outer', 'exchange/combinations', 'exchange/protocol', 'exchange/privacy'],
  ...['energy', 'util/formats', 'market/core', 'api/plan'],
];

const rules = [
  { name: 'no-circular', from: {}, to: { circular: true } },
  { name: 'no-unresolved', from: {}, to: { couldNotResolve: true } },
  ...layers,
  {
    name: 'pure-modules',
    comment: 'Time, randomness and I/O are passed in as arguments.',
    from: {
      path: filesOf(...PURE, 'ml/metrics', 'api/simulate', 'coordinator/core', 'coordinator/features', 'island/core'),
      pathNot: '^src/energy/sources/|^src/util/formats/table-file\\.ts$|/features/[^/]+/server[^/]*\\.ts$',
    },
    to: { dependencyTypes: ['core'], pathNot: '^(node:)?crypto$' },
  },
  {
    name: 'pure-modules-write-no-files',
    from: {
      path: filesOf(...PURE),
      pathNot: '^src/energy/sources/',
    },
    to: { path: '^src/util/(files|file-lock|threads|processes)\\.ts$' },
  },
  {
    name: 'market-core-knows-no-training',
    from: { path: '^src/market/core/' },
    to: { path: '^src/', pathNot: filesOf('market/core', 'exchange/protocol', 'util') },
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
        'src/coordinator/recovery.ts',
        'src/coordinator/store/sql-store.ts',
        'src/coordinator/run/views/ended-run.ts',
        'src/ml/artifacts/archive/run-archive.ts',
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

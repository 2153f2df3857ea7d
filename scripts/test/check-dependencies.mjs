/**
 * Checks the imports of src/: the rules of .dependency-cruiser.mjs, and that no modules, and no folders inside one, import each other.
 *
 * Usage: node scripts/test/check-dependencies.mjs
 */
import { fileURLToPath } from 'node:url';
import { cruise } from 'dependency-cruiser';
import config, { ALLOWED_IMPORTS } from '../../.dependency-cruiser.mjs';

/** The folders of the coordinator's core are the jobs of one state machine, and count as one. Their files have no cycle. */
const STATE_MACHINE = /^(src\/coordinator\/core\/)[^/]+\//;

/**
 * The two sibling folders at which the paths of an import diverge. The files directly in a folder count as one more
 * subfolder, `*`.
 *
 * @type {(from: string, to: string) => string[]}
 */
function siblings(from, to) {
  const [a, b] = [from, to].map((file) => [...file.replace(STATE_MACHINE, '$1').split('/').slice(0, -1), '*']);
  const depth = a.findIndex((name, index) => name !== b[index]);
  return depth < 0 ? [] : [a, b].map((names) => names.slice(0, depth + 1).join('/'));
}

/**
 * @param {readonly (readonly [from: string, to: string])[]} imports
 * @returns {string[][]} each cycle of folders, as one import per step
 */
export function folderCycles(imports) {
  /** @type {Map<string, Map<string, string>>} */
  const graph = new Map();
  for (const [from, to] of imports) {
    const [a, b] = siblings(from, to);
    if (a !== undefined) graph.set(a, (graph.get(a) ?? new Map()).set(b, `${from} → ${to}`));
  }
  const cycles = [];
  const finished = new Set();
  /** @type {(trail: readonly string[]) => void} */
  const visit = (trail) => {
    const folder = trail.at(-1);
    for (const next of graph.get(folder)?.keys() ?? []) {
      const cycle = trail.includes(next) ? trail.slice(trail.indexOf(next)) : undefined;
      if (cycle) cycles.push(cycle.map((each, index) => graph.get(each).get(cycle[index + 1] ?? next)));
      else if (!finished.has(next)) visit([...trail, next]);
    }
    finished.add(folder);
  };
  for (const folder of graph.keys()) if (!finished.has(folder)) visit([folder]);
  return cycles;
}

/** Makes each module a folder of src/, as in `src/data:hub/model.ts`. @type {(file: string) => string} */
const flattened = (file) =>
  file.replace(/^src\/([^/]+)\/([^/]+)\//, (start, group, name) =>
    Object.hasOwn(ALLOWED_IMPORTS, `${group}/${name}`) ? `src/${group}:${name}/` : start,
  );

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const { enhancedResolveOptions, ...options } = config.options;
  const { output } = await cruise(['src'], { ...options, validate: true, ruleSet: config }, enhancedResolveOptions);
  const modules = output.modules.filter(({ source }) => source.startsWith('src/'));
  const imports = modules.flatMap(({ source, dependencies }) =>
    dependencies.filter(({ resolved }) => resolved.startsWith('src/')).map(({ resolved }) => [source, resolved]),
  );
  const folders = new Set(modules.flatMap(({ source }) => /^src\/([^/]+)\//.exec(flattened(source))?.[1] ?? []));
  const problems = [
    ...[...folders]
      .filter((folder) => !Object.hasOwn(ALLOWED_IMPORTS, folder.replace(':', '/')))
      .map((folder) => `src/${folder} is missing from ALLOWED_IMPORTS in .dependency-cruiser.mjs`),
    ...output.summary.violations.map(({ rule, from, to }) => `${rule.name}: ${from} → ${to}`),
    // A migration imports the types of the code that calls it.
    ...folderCycles(
      imports.filter(([from]) => !from.startsWith('src/migrations/')).map((pair) => pair.map(flattened)),
    ).map((cycle) => `folders import each other:\n  ${cycle.join('\n  ')}`),
  ];
  console.log(problems.join('\n') || `${modules.length} modules and ${imports.length} imports follow the rules.`);
  process.exitCode = problems.length === 0 ? 0 : 1;
}

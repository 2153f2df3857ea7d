/** The npm packages that are shipped with the program, and their licenses. This file must run on Node 20. */
import { cpSync, existsSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { ROOT } from '../../bin/runtime.mjs';

/** @type {(file: string) => any} */
const readJson = (file) => JSON.parse(readFileSync(path.join(ROOT, file), 'utf8'));
const DEPENDENCIES = Object.keys(readJson('package.json').dependencies);
const LOCKED = readJson('package-lock.json').packages;

/** Development dependencies whose code or data end up in the pages. */
export const PAGE_PACKAGES = ['d3-geo', 'onnxruntime-web', 'svelte', 'topojson-client', 'uplot', 'uqr', 'world-atlas'];
const LICENSE_FILE = /^(licen[cs]e|copying|notice|copyrightnotice|thirdpartynotices)/i;
/** Files and folders that neither Node nor a user's type check reads. */
const UNUSED_FILE =
  /\.(map|md)$|(?<!\.d)\.[cm]?ts$|\/(tests?|docs)$|\/@(aws-sdk|smithy)\/[^/]+\/dist-(es|types)$|\/(@huggingface\/(hub|tasks)|zod)\/src$/;
/** Builds for browsers and bundlers, and types that no direct dependency's declarations import. */
const UNUSED_BUILDS = [
  /\/@peculiar\/[^/]+\/build\/(es2015|types)$|\/tsyringe\/dist\/(esm5|esm2015|typings)$/,
  /\/@babel\/runtime\/helpers\/esm$|\/mqtt\/dist$|\/csv-parse\/dist\/(iife|umd)$|\/@huggingface\/hub\/dist\/browser$/,
];
const DECLARATION_FILE = /\.d\.[cm]?ts$/;

/** @type {(name: string) => boolean} */
const isUnused = (name) =>
  [UNUSED_FILE, ...UNUSED_BUILDS].some((pattern) => pattern.test(name)) &&
  !LICENSE_FILE.test(path.posix.basename(name));

/**
 * The installed folders of some packages and of all that they depend on, as the lock file names them.
 *
 * @type {(names: readonly string[]) => string[]}
 */
function withDependencies(names) {
  const found = new Set();
  /** Looks in each `node_modules` above `importer`, as Node does. */
  const add = (name, importer) => {
    const folder = path.posix.join(importer, 'node_modules', name);
    if (!Object.hasOwn(LOCKED, folder))
      return importer !== '' && add(name, importer.replace(/\/?node_modules\/(@[^/]+\/)?[^/]+$/, ''));
    if (found.has(folder) || name.startsWith('@types/') || !existsSync(path.join(ROOT, folder))) return;
    found.add(folder);
    const { dependencies, optionalDependencies, peerDependencies, peerDependenciesMeta } = LOCKED[folder];
    for (const each of Object.keys({ ...dependencies, ...optionalDependencies, ...peerDependencies }))
      if (peerDependenciesMeta?.[each]?.optional !== true) add(each, folder);
  };
  for (const name of names) add(name, '');
  return [...found].sort();
}

/**
 * Copies the packages that the bundles load at run time: each dependency whose name is a string in their code. Windows'
 * Explorer unpacks only a few hundred files a second, so unused files are left out.
 *
 * @param {string} program a folder whose `dist/` has the bundles
 */
export function copyLoadedPackages(program) {
  const dist = path.join(program, 'dist');
  const loaded = new Set(['onnxruntime-common']);
  for (const file of readdirSync(dist, { recursive: true, encoding: 'utf8' })) {
    if (!file.endsWith('.js')) continue;
    const code = readFileSync(path.join(dist, file), 'utf8');
    for (const [, name] of code.matchAll(/["'`]((?:@[\w-]+\/)?[\w-]+)(?=["'`/])/g))
      if (DEPENDENCIES.includes(name)) loaded.add(name);
  }
  for (const folder of withDependencies([...loaded])) {
    const source = path.join(ROOT, folder);
    const filter = (file) => {
      const name = path.posix.join(folder, path.relative(source, file).replaceAll(path.sep, '/'));
      return !isUnused(name) && !DECLARATION_FILE.test(name) && !name.endsWith('/node_modules');
    };
    cpSync(source, path.join(program, folder), { recursive: true, dereference: true, filter });
  }
}

/**
 * Deletes the unused files of the dependencies. npm matches each bundled file against its ignore rules once for every
 * package that depends on it, and then compresses and unpacks it.
 */
export function pruneDependencies() {
  /** @type {(folder: string) => void} */
  const prune = (folder) => {
    for (const entry of readdirSync(path.join(ROOT, folder), { withFileTypes: true })) {
      const name = `${folder}/${entry.name}`;
      if (isUnused(name)) rmSync(path.join(ROOT, name), { recursive: true });
      else if (entry.isDirectory() && entry.name !== 'node_modules') prune(name);
    }
  };
  for (const folder of withDependencies(DEPENDENCIES)) prune(folder);
}

/** ONNX Runtime's packages have no license file. Its terms are the MIT license, with this notice. */
const ONNX_COPYRIGHT = 'Copyright (c) Microsoft Corporation';

/** @type {(folder: string) => string} */
function licenseOf(folder) {
  const { name, version, license, author, repository } = readJson(path.join(folder, 'package.json'));
  const texts = readdirSync(path.join(ROOT, folder), { withFileTypes: true })
    .filter((entry) => entry.isFile() && LICENSE_FILE.test(entry.name))
    .map((entry) => readFileSync(path.join(ROOT, folder, entry.name), 'utf8').trim());
  const holder = name.startsWith('onnxruntime-') ? ONNX_COPYRIGHT : author && `Author: ${author.name ?? author}`;
  const lines = [holder, repository && `Source: ${repository.url ?? repository}`].filter(Boolean);
  const text = texts.join('\n\n') || [...lines, 'The package has no license file.'].join('\n');
  return `${name} ${version} (${license ?? 'see below'})\n\n${text}`;
}

const PREFACE = `Heliotrope's own license is in LICENSE, and the licenses of its data are in data/README.md.

Node.js, if it is included, has its license in node_modules/node/LICENSE.

node_modules/onnxruntime-node is ONNX Runtime, under the MIT license. ${ONNX_COPYRIGHT}.
On Windows, the DirectML, DirectX Shader Compiler and Visual C++ libraries in it have Microsoft's own terms.

The program and its pages contain the packages below, or parts of them. Some name a license without including it.
The text of Apache-2.0 is in LICENSE, and the MIT and ISC licenses have the same terms as in other packages below.`;

/** The licenses of all packages, whether they are copied, bundled or part of the pages. @returns {string} */
export const thirdPartyLicenses = () =>
  `${[PREFACE, ...new Set(withDependencies([...DEPENDENCIES, ...PAGE_PACKAGES]).map(licenseOf))].join(`\n\n${'-'.repeat(80)}\n`)}\n`;

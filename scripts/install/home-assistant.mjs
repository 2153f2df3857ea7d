/**
 * Installs the real Home Assistant from PyPI for test/real/home-assistant.test.ts.
 *
 * Usage: node scripts/install/home-assistant.mjs     exit status 0 when it is installed, 1 when it could not be
 *
 * It goes into .heliotrope/home-assistant, or into the folder that HELIOTROPE_TEST_HASS names. Home Assistant needs
 * Python 3.14: `python3.14` if there is one, otherwise conda-forge's through `micromamba`.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';

export const VERSION = '2027.1.0';
const PYTHON = '3.14';
/**
 * Integrations that the test uses; `frontend`, without which Home Assistant starts in recovery mode; and `hassio`, which
 * the setup of `mqtt` imports.
 */
const INTEGRATIONS = ['frontend', 'energy', 'api', 'onboarding', 'analytics', 'backup', 'network', 'mqtt', 'hassio'];

const folder = path.resolve(
  process.env.HELIOTROPE_TEST_HASS ?? path.join(import.meta.dirname, '../../.heliotrope/home-assistant'),
);
const python = path.join(folder, 'bin/python');
const stamp = path.join(folder, 'installed-version');
const installed = `${VERSION} ${INTEGRATIONS.join()}`;

/** @returns {string | undefined} the `hass` program, if this script has installed it */
export const findHomeAssistant = () =>
  existsSync(stamp) && readFileSync(stamp, 'utf8') === installed ? path.join(folder, 'bin/hass') : undefined;

const succeeds = (command, ...args) => spawnSync(command, args, { stdio: 'inherit' }).status === 0;
const pipInstall = (...args) => succeeds(python, '-m', 'pip', 'install', '--quiet', '--no-compile', ...args);

/** Home Assistant installs an integration's packages on first use. The test runs it offline, so they are installed here. */
function requirementsOf(packageFolder) {
  const integrations = new Set(INTEGRATIONS);
  const requirements = new Set();
  for (const name of integrations) {
    const manifest = JSON.parse(readFileSync(path.join(packageFolder, 'components', name, 'manifest.json'), 'utf8'));
    for (const dependency of manifest.dependencies ?? []) integrations.add(dependency);
    for (const requirement of manifest.requirements ?? []) requirements.add(requirement);
  }
  return [...requirements];
}

function install() {
  const hasPython =
    existsSync(python) ||
    succeeds(`python${PYTHON}`, '-m', 'venv', folder) ||
    succeeds('micromamba', 'create', '-y', '-q', '-p', folder, '-c', 'conda-forge', `python=${PYTHON}`, 'pip');
  if (!hasPython) return `Home Assistant ${VERSION} needs python${PYTHON} or micromamba on the PATH.`;
  if (!pipInstall(`homeassistant==${VERSION}`)) return `pip could not install homeassistant ${VERSION}.`;
  const packageFolder = path.join(folder, `lib/python${PYTHON}/site-packages/homeassistant`);
  const constraints = path.join(packageFolder, 'package_constraints.txt');
  if (!pipInstall('--constraint', constraints, ...requirementsOf(packageFolder)))
    return 'pip could not install the packages of its integrations.';
  writeFileSync(stamp, installed);
  return undefined;
}

if (import.meta.main ?? process.argv[1] === import.meta.filename) {
  const problem = findHomeAssistant() === undefined ? install() : undefined;
  process.stdout.write(`${problem ?? `Home Assistant ${VERSION}: ${findHomeAssistant()}`}\n`);
  process.exitCode = problem === undefined ? 0 : 1;
}

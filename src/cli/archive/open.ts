/** "Open Heliotrope": installs or upgrades the copy, starts the provider's page, and opens it in the browser. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, realpathSync } from 'node:fs';
import { homedir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { commandFile, SUPERVISOR_FILES, supervisorCommand } from '../../energy/provider/service/definition.ts';
import { startSessionJob } from '../../energy/provider/service/launchd.ts';
import { stopSupervisors } from '../../energy/provider/service/supervisor.ts';
import { installedService, PROGRAM } from '../../energy/provider/setup/install-service.ts';
import { inheritedSettings } from '../../energy/provider/setup/service-environment.ts';
import { resumeService } from '../../energy/provider/setup/suspend-service.ts';
import { askPage, readPageAddress } from '../../energy/provider-page/page-address.ts';
import { LINK_MINUTES, signInLink } from '../../energy/provider-page/serve-page.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder, writeFileAtomic } from '../../util/files.ts';
import { PACKAGE_FOLDER } from '../../util/package.ts';
import { stateFolder } from '../../util/state-folder.ts';
import { print, tell } from '../common/context.ts';
import { openInBrowser, showMessage } from './desktop.ts';
import { backgroundIn, copyIn, nodeIn, updateCopy, withLauncherLock } from './installed-copy.ts';

/** A virus scanner reads every new file at the first start. */
const START_TIMEOUT_MS = 120_000;
/** After this time, the page starts without the service. */
const SERVICE_TIMEOUT_MS = 15_000;
/** A lease's notice period, and time for the island to leave. */
const STOP_TIMEOUT_S = 90;

/** @returns the exit status */
export async function open(environment: NodeJS.ProcessEnv): Promise<number> {
  const state = path.resolve(stateFolder(environment));
  const copy = copyIn(state);
  if (existsSync(copy) && realpathSync(copy) === realpathSync(PACKAGE_FOLDER)) {
    const link = await withLauncherLock(state, () => startPage(state));
    print(`Opening ${link}\nHeliotrope keeps running in the background.`);
    if (await openInBrowser(link, environment)) return 0;
    await showMessage(`No browser was found. Open this link within ${LINK_MINUTES} minutes:\n${link}`);
    return 0;
  }
  try {
    await withLauncherLock(state, () => updateCopy(PACKAGE_FOLDER, state, tell));
  } catch (error) {
    // A failed upgrade may have stopped the previous version.
    if (existsSync(nodeIn(copy))) openCopy(state, environment);
    throw error;
  }
  return openCopy(state, environment);
}

/** Hands over to the copy, so that everything that keeps running has the copy's paths. */
function openCopy(state: string, environment: NodeJS.ProcessEnv): number {
  const launcher = path.join(copyIn(state), 'dist/cli/archive/launcher-process.js');
  const { status, error } = spawnSync(
    nodeIn(copyIn(state)),
    ['--disable-warning=ExperimentalWarning', launcher, 'open'],
    {
      cwd: homedir(),
      env: { ...environment, HELIOTROPE_HOME: state },
      stdio: ['ignore', 'inherit', 'inherit'],
    },
  );
  if (error !== undefined) throw error;
  return status ?? 1;
}

async function answersWithin(site: string, timeoutMs: number): Promise<boolean> {
  const deadlineMs = performance.now() + timeoutMs;
  while ((await askPage(site)) === undefined) {
    if (performance.now() >= deadlineMs) return false;
    await sleep(200);
  }
  return true;
}

/** Starts the page unless it is running. @returns a new sign-in link */
async function startPage(state: string): Promise<string> {
  const site = path.join(state, 'site');
  const isStarting = resumeService(site, tell) && installedService(site)?.isPage === true;
  if (!(await answersWithin(site, isStarting ? SERVICE_TIMEOUT_MS : 0))) {
    tell('Starting Heliotrope …');
    await startInBackground(state);
    if (!(await answersWithin(site, START_TIMEOUT_MS))) {
      stopSupervisors(backgroundIn(state));
      const log = path.join(backgroundIn(state), SUPERVISOR_FILES.log);
      throw new HelioError('HELIO-1005', "Heliotrope's page did not start.", `The reason is at the end of ${log}.`);
    }
  }
  return signInLink(site, readPageAddress(site)!.port);
}

/** The supervisor restarts the page after a crash, and lets an upgrade stop it gracefully on every system. */
async function startInBackground(state: string): Promise<void> {
  const folder = backgroundIn(state);
  const isMac = process.platform === 'darwin';
  const page = {
    folder,
    command: [...PROGRAM, 'provide', '--page', '--standby'],
    environment: {
      // A launchd job inherits no variables.
      ...(isMac && { ...inheritedSettings(process.env), HELIOTROPE_HOME: state }),
      NODE_COMPILE_CACHE: path.join(copyIn(state), 'compile-cache'),
    },
    stopTimeoutS: STOP_TIMEOUT_S,
  };
  stopSupervisors(folder);
  makeFolder(folder);
  const { file, content, mode } = commandFile(page, path);
  writeFileAtomic(file, content, mode);
  if (isMac && startSessionJob(page, process.env)) return;
  const [program, ...args] = supervisorCommand(page);
  const supervisor = spawn(program!, args, { cwd: homedir(), detached: true, stdio: 'ignore', windowsHide: true });
  supervisor.unref();
  await once(supervisor, 'spawn');
}

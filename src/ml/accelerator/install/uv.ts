/** Fetches and runs uv. Its PyPI wheel is a zip file that contains the program, so no Python is needed to unpack it. */

import { spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { HelioError } from '../../../util/errors.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { foreignCode, withoutErrorLabel } from '../../../util/foreign-errors.ts';
import { pytorchFolder } from './environment.ts';
import { download, failureOf, listFiles } from './index-client.ts';
import { type IndexSettings, redact } from './index-settings.ts';

export const UV_VERSION = '0.14.1';

/** By Node's platform and architecture. The hashes are PyPI's. */
export const UV_WHEELS: Readonly<Record<string, { readonly tag: string; readonly sha256: string }>> = {
  'darwin-arm64': {
    tag: 'macosx_11_0_arm64',
    sha256: 'af572daf13d1b8c83e5cb89e44ce5fd59e38df33a7a65945f9714e7b762f2912',
  },
  'linux-arm64': {
    tag: 'manylinux_2_28_aarch64',
    sha256: 'a0a50e23316773a952bc29f689855e59d068d6f6be43501ada6aa2ddc873be44',
  },
  'linux-x64': {
    tag: 'manylinux2014_x86_64.manylinux_2_17_x86_64',
    sha256: '95742d9e737d89a0e196341fa93908a31714da6a1f1473dfac493e2ff2860c32',
  },
  'win32-x64': { tag: 'win_amd64', sha256: 'e3a5aa95b90f52e58ce0b9ae0bb35651c576b5ac3086ac761ef08170efb6c469' },
};

/** Enough for the largest build at 1 Mbit/s. uv detects a stalled connection itself. */
const UV_TIMEOUT_MS = 12 * 3_600_000;
const MAX_OUTPUT_CHARS = 1e6;
const MAX_ERROR_CHARS = 700;

/** The user's uv variables that concern the network. The others would change what is installed, or where. */
const KEPT_VARIABLES =
  /^UV_(HTTP_|CONCURRENT_|INSECURE_HOST|NATIVE_TLS|SYSTEM_CERTS|KEYRING_|CREDENTIALS_|CONFIG_FILE|NO_CONFIG|INDEX_.+_(USERNAME|PASSWORD)|PYTHON_(INSTALL_MIRROR|DOWNLOADS))/;

/**
 * @returns the path of the pinned uv, downloaded if necessary
 * @throws HelioError HELIO-2006 if no index has it, or its hash differs
 */
export async function fetchUv(settings: IndexSettings, signal?: AbortSignal): Promise<string> {
  const executable = process.platform === 'win32' ? 'uv.exe' : 'uv';
  const program = path.join(pytorchFolder(settings.environment), `uv-${UV_VERSION}`, executable);
  if (existsSync(program)) return program;
  const { tag, sha256 } = UV_WHEELS[`${process.platform}-${process.arch}`]!;
  const failures: string[] = [];
  for (const index of [settings.defaultIndex, ...settings.extraIndexes]) {
    let wheel: Buffer;
    try {
      const files = await listFiles(index, 'uv', settings, signal);
      const file = files.find(({ name }) => name === `uv-${UV_VERSION}-py3-none-${tag}.whl`);
      if (file === undefined) throw new Error('it does not have this version');
      wheel = (await download(file.url, settings, signal)).body;
      if (createHash('sha256').update(wheel).digest('hex') !== sha256)
        throw new Error('the file does not match its pinned SHA-256');
    } catch (error) {
      signal?.throwIfAborted();
      failures.push(`${redact(index)} (${failureOf(error)})`);
      continue;
    }
    const entry = `uv-${UV_VERSION}.data/scripts/${executable}`;
    const { unzipSync } = await import('fflate');
    writeFileAtomic(program, unzipSync(wheel, { filter: ({ name }) => name === entry })[entry]!, 0o755);
    return program;
  }
  throw new HelioError(
    'HELIO-2006',
    `The installer uv ${UV_VERSION} cannot be downloaded from ${failures.join(' or ')}.`,
    'Check the connection and HTTPS_PROXY, or name another mirror of PyPI in PIP_INDEX_URL.',
  );
}

export interface UvCommand {
  readonly args: readonly string[];
  /** A package index that is searched before the configured ones. */
  readonly index?: string;
  /** For error messages: what uv is doing, as a verb phrase, and the advice if it fails. */
  readonly doing: string;
  readonly remedy: string;
}

function uvEnvironment(settings: IndexSettings, index: string | undefined): NodeJS.ProcessEnv {
  const folder = pytorchFolder(settings.environment);
  const inherited = Object.entries(settings.environment).filter(
    ([name]) => KEPT_VARIABLES.test(name) || !/^(UV_|VIRTUAL_ENV$|CONDA_PREFIX$|PYTHON(PATH|HOME)$)/.test(name),
  );
  const indexes = new Set([...(index === undefined ? [] : [index]), ...settings.extraIndexes]);
  // As the source of PyTorch, the default index must still come before the extra ones.
  if (indexes.size === 1) indexes.delete(settings.defaultIndex);
  return {
    UV_SYSTEM_CERTS: '1',
    UV_HTTP_TIMEOUT: '120',
    ...Object.fromEntries(inherited),
    // Other users can read a command line, so URLs with credentials go in variables.
    UV_DEFAULT_INDEX: settings.defaultIndex,
    ...(indexes.size === 0 ? {} : { UV_INDEX: [...indexes].join(' ') }),
    // On the environment's file system, so that uv links files instead of copying them.
    UV_CACHE_DIR: path.join(folder, 'cache'),
    UV_PYTHON_INSTALL_DIR: path.join(folder, 'python'),
    NO_COLOR: '1',
    UV_NO_WRAP: '1',
  };
}

/**
 * @returns uv's standard output
 * @throws HelioError HELIO-2006 with the end of uv's message, or HELIO-3002 if the disk is full
 */
export async function runUv(
  program: string,
  { args, index, doing, remedy }: UvCommand,
  settings: IndexSettings,
  signal?: AbortSignal,
): Promise<string> {
  signal?.throwIfAborted();
  const cwd = pytorchFolder(settings.environment);
  // Ends uv's upward search for a project's configuration. The user's and the system's files still apply.
  writeFileAtomic(path.join(cwd, 'uv.toml'), '');
  const child = spawn(program, args, {
    cwd,
    env: uvEnvironment(settings, index),
    stdio: ['ignore', 'pipe', 'pipe'],
    windowsHide: true,
    signal,
  });
  const timer = setTimeout(() => child.kill(), UV_TIMEOUT_MS);
  const output = { stdout: '', stderr: '' };
  for (const stream of ['stdout', 'stderr'] as const)
    child[stream].setEncoding('utf8').on('data', (text: string) => {
      output[stream] = (output[stream] + text).slice(-MAX_OUTPUT_CHARS);
    });
  child.on('error', (error) => {
    output.stderr += error.message;
  });
  const status = await new Promise((resolve) => child.on('close', (code, ended) => resolve(code ?? ended)));
  clearTimeout(timer);
  signal?.throwIfAborted();
  if (status === 0) return output.stdout;
  const text = redact(output.stderr);
  const message = text
    .slice(Math.max(0, text.search(/^\s*(error:|×)/m)))
    .replace(/[\s×╰├│─▶]+/g, ' ')
    .trim();
  if (foreignCode('uv', message) === 'disk-full')
    throw new HelioError(
      'HELIO-3002',
      `No space left in ${cwd} to ${doing}.`,
      'Free some space, or set HELIOTROPE_HOME to a folder on another disk.',
    );
  const detail = withoutErrorLabel(message).slice(0, MAX_ERROR_CHARS).replace(/\.$/, '');
  throw new HelioError('HELIO-2006', `Could not ${doing}: ${detail || `uv ended with ${status}`}.`, remedy);
}

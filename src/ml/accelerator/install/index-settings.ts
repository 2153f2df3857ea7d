/** Reads the package indexes that the user configured for uv or pip. uv's settings take precedence. */

import { homedir } from 'node:os';
import path from 'node:path';
import { HelioError } from '../../../util/errors.ts';
import { type SystemProbe, systemProbe } from '../gpus/probe.ts';

/** The URLs may contain credentials: pass any text that quotes one through {@link redact}. */
export interface IndexSettings {
  /** PyPI, or its configured replacement. */
  readonly defaultIndex: string;
  /** Searched before the default index. */
  readonly extraIndexes: readonly string[];
  /** The environment, with pip's proxy and CA bundle in the variables that uv reads. */
  readonly environment: NodeJS.ProcessEnv;
  /** The content of the user's `.netrc`, which may hold credentials for package indexes. */
  readonly netrc: string;
}

type Probe = Pick<SystemProbe, 'platform' | 'environment' | 'read'>;

interface Indexes {
  readonly defaultIndex: string | undefined;
  readonly extraIndexes: readonly string[];
}

const PYPI = 'https://pypi.org/simple';

/** Removes the user information and query of every URL in `text`. */
export const redact = (text: string): string =>
  text.replace(/(:\/\/)\S*@/g, '$1').replace(/(:\/\/[^\s?]*)\?[^\s`)]*/g, '$1');

const words = (text: string | undefined): string[] => text?.split(/\s+/).filter(Boolean) ?? [];

/** @throws HelioError HELIO-1006 if an index is not an HTTP URL */
export function readIndexSettings(probe: Probe = systemProbe()): IndexSettings {
  const { environment } = probe;
  const pip = pipSettings(probe);
  const sources: readonly Indexes[] = [
    uvVariables(environment),
    ...uvFiles(probe).map((file) => parseUvConfig(probe.read(file) ?? '', environment)),
    { defaultIndex: pip('index-url'), extraIndexes: words(pip('extra-index-url')) },
  ];
  const defaultIndex = sources.find((source) => source.defaultIndex)?.defaultIndex ?? PYPI;
  const proxy = pip('proxy')?.replace(/^(?!\w+:\/\/)/, 'http://');
  const hasProxy = Object.keys(environment).some((name) => /^(https?|all)_proxy$/i.test(name) && environment[name]);
  const certificates = environment.SSL_CERT_FILE || pip('cert') || environment.REQUESTS_CA_BUNDLE;
  return {
    defaultIndex: requireIndexUrl(defaultIndex, 'The index configured for pip or uv'),
    extraIndexes: [...new Set(sources.flatMap(({ extraIndexes }) => extraIndexes))].filter(isHttpUrl),
    environment: {
      ...environment,
      ...(proxy && !hasProxy ? { HTTP_PROXY: proxy, HTTPS_PROXY: proxy } : {}),
      ...(certificates ? { SSL_CERT_FILE: certificates } : {}),
    },
    netrc: probe.read(environment.NETRC ?? pathsOf(probe).join(homeOf(probe), '.netrc')) ?? '',
  };
}

const isHttpUrl = (text: string): boolean => /^https?:\/\/\S+$/i.test(text) && URL.canParse(text);

export function requireIndexUrl(url: string, subject: string): string {
  if (isHttpUrl(url)) return url;
  // The message omits the URL, because credentials cannot be reliably redacted from a malformed one.
  throw new HelioError(
    'HELIO-1006',
    `${subject} is not a valid http:// or https:// URL.`,
    `Use a URL such as ${PYPI}, and percent-encode special characters in a password.`,
  );
}

const pathsOf = ({ platform }: Probe): typeof path.posix => (platform === 'win32' ? path.win32 : path.posix);
const homeOf = ({ platform, environment }: Probe): string =>
  (platform === 'win32' ? environment.USERPROFILE : environment.HOME) ?? homedir();

/** The user's and the system's configuration folders, highest precedence first. */
function configFolders(probe: Probe): { readonly user: string; readonly system: readonly string[] } {
  const { APPDATA, PROGRAMDATA, ProgramData, XDG_CONFIG_HOME, XDG_CONFIG_DIRS } = probe.environment;
  const home = homeOf(probe);
  return probe.platform === 'win32'
    ? { user: APPDATA ?? `${home}\\AppData\\Roaming`, system: [PROGRAMDATA ?? ProgramData ?? 'C:\\ProgramData'] }
    : { user: XDG_CONFIG_HOME || `${home}/.config`, system: (XDG_CONFIG_DIRS || '/etc/xdg').split(':') };
}

/** Highest precedence first, as in pip's "Configuration" topic. */
function pipFiles(probe: Probe): readonly string[] {
  const { PIP_CONFIG_FILE: named } = probe.environment;
  if (named === '/dev/null' || named === 'nul') return [];
  const { user, system } = configFolders(probe);
  const home = homeOf(probe);
  const isWindows = probe.platform === 'win32';
  const inFolder = (folder: string): string => pathsOf(probe).join(folder, 'pip', isWindows ? 'pip.ini' : 'pip.conf');
  const mac = (root: string): string[] =>
    probe.platform === 'darwin' ? [inFolder(`${root}/Library/Application Support`)] : [];
  const own =
    named && probe.read(named) !== undefined
      ? [named]
      : [...mac(home), inFolder(user), isWindows ? inFolder(home) : `${home}/.pip/pip.conf`];
  return [...own, ...(isWindows ? [] : ['/etc/pip.conf']), ...mac(''), ...system.map(inFolder)];
}

/** @returns a lookup of the options of `pip install`, by their long names */
function pipSettings(probe: Probe): (option: string) => string | undefined {
  const values = new Map<string, string>();
  for (const file of pipFiles(probe).toReversed()) {
    let section = '';
    let key: string | undefined;
    for (const line of (probe.read(file) ?? '').replace(/^\uFEFF/, '').split(/\r?\n/)) {
      if (/^\s*([#;]|$)/.test(line)) continue;
      const header = /^\s*\[(.+)\]/.exec(line)?.[1];
      const [, name, value] = /^\s*([\w-]+)\s*(?:=|:(?!\/\/))(.*)$/.exec(line) ?? [];
      if (header !== undefined) [section, key] = [header, undefined];
      else if (name !== undefined) {
        key = `${section}.${name.toLowerCase().replaceAll('_', '-')}`;
        values.set(key, value!);
      } else if (key !== undefined) values.set(key, `${values.get(key)} ${line}`);
    }
  }
  return (option) =>
    probe.environment[`PIP_${option.toUpperCase().replaceAll('-', '_')}`] ||
    (values.get(`install.${option}`) ?? values.get(`global.${option}`))?.trim() ||
    undefined;
}

function uvFiles(probe: Probe): readonly string[] {
  const { UV_CONFIG_FILE, UV_NO_CONFIG = '' } = probe.environment;
  if (UV_CONFIG_FILE) return [UV_CONFIG_FILE];
  if (/^(1|true|yes|on)$/i.test(UV_NO_CONFIG)) return [];
  const { user, system } = configFolders(probe);
  const folders = [user, ...system, ...(probe.platform === 'win32' ? [] : ['/etc'])];
  return folders.map((folder) => pathsOf(probe).join(folder, 'uv', 'uv.toml'));
}

/** Adds the credentials that uv reads for a named index. */
function withCredentials(url: string, name: string | undefined, environment: NodeJS.ProcessEnv): string {
  const prefix = `UV_INDEX_${name?.toUpperCase().replace(/[^A-Z0-9]/g, '_')}`;
  const [user = '', password = ''] = [environment[`${prefix}_USERNAME`], environment[`${prefix}_PASSWORD`]];
  if (name === undefined || `${user}${password}` === '' || !URL.canParse(url)) return url;
  return Object.assign(new URL(url), { username: encodeURIComponent(user), password: encodeURIComponent(password) })
    .href;
}

function uvVariables(environment: NodeJS.ProcessEnv): Indexes {
  const indexes = (text: string | undefined): string[] =>
    words(text).map((entry) => {
      const [, name, url] = /^(?:([\w.-]+)=)?(.*)$/.exec(entry)!;
      return withCredentials(url!, name, environment);
    });
  return {
    defaultIndex: indexes(environment.UV_DEFAULT_INDEX || environment.UV_INDEX_URL)[0],
    extraIndexes: [...indexes(environment.UV_INDEX), ...indexes(environment.UV_EXTRA_INDEX_URL)],
  };
}

const TOML_STRING = /"([^"\n]*)"|'([^'\n]*)'/g;

/** Reads the index keys of a `uv.toml`. This is no full TOML parser: uv itself reports a malformed file. */
function parseUvConfig(toml: string, environment: NodeJS.ProcessEnv): Indexes {
  const text = toml.replace(/("[^"\n]*"|'[^'\n]*')|#.*/g, '$1');
  const strings = (table: string, key: string): string[] => {
    const value = new RegExp(`(?:^|[\\s{,])${key}\\s*=\\s*(\\[[^\\]]*\\]|${TOML_STRING.source})`).exec(table)?.[1];
    return [...(value ?? '').matchAll(TOML_STRING)].map((match) => match[1] ?? match[2]!);
  };
  const tables = text.split(/^(?=[ \t]*\[+[\w.-]+\]+\s*$)/m);
  const general = [...tables.filter((table) => /^\s*\[pip\]/.test(table)), ...tables.filter((t) => !/^\s*\[/.test(t))];
  const inline = /^\s*index\s*=\s*\[([^\]]*)\]/m.exec(text)?.[1]?.match(/\{[^}]*\}/g) ?? [];
  const indexes = [...inline, ...tables.filter((table) => /^\s*\[\[index\]\]/.test(table))].flatMap((table) =>
    strings(table, 'url').map((url) => ({
      url: withCredentials(url, strings(table, 'name')[0], environment),
      isDefault: /\bdefault\s*=\s*true/.test(table),
      isExplicit: /\bexplicit\s*=\s*true/.test(table),
    })),
  );
  return {
    defaultIndex:
      indexes.find(({ isDefault }) => isDefault)?.url ?? general.flatMap((table) => strings(table, 'index-url'))[0],
    extraIndexes: [
      ...indexes.filter(({ isDefault, isExplicit }) => !isDefault && !isExplicit).map(({ url }) => url),
      ...general.flatMap((table) => strings(table, 'extra-index-url')),
    ],
  };
}

/** A service does not inherit the shell's environment, so the settings in it are copied at installation. */
import path from 'node:path';
import type { Site } from '../../site/site-schema.ts';

const SETTINGS = [
  /^HELIOTROPE_/,
  // Downloads
  /^(https?|all|no)_proxy$/i,
  /^(HF|UV|PIP)_|^(NODE_EXTRA_CA_CERTS|SSL_CERT_FILE|SSL_CERT_DIR|REQUESTS_CA_BUNDLE|XDG_CACHE_HOME)$/,
  // GPUs
  /^(CUDA|HIP|ROCR)_VISIBLE_DEVICES$|^(PYTORCH|TORCH_ROCM|NCCL)_/,
  /^(HSA_OVERRIDE_GFX_VERSION|ZE_AFFINITY_MASK|VK_ICD_FILENAMES|VK_DRIVER_FILES|LD_LIBRARY_PATH)$/,
];
/** The service has its own link and stops in its own way. An island needs no API token. */
const EXCLUDED = /^HELIOTROPE_(INVITATION|MARKET|PARENT|TOKEN)$/;
/** A service has another working folder, so these paths are made absolute. */
const PATHS = /^(HELIOTROPE_(CONFIG|STATE|KEY_FILE|CONTRACT|DATA|TRACE)|HF_HOME|NODE_EXTRA_CA_CERTS|SSL_CERT_FILE)$/;

/**
 * The variables that the service's island needs. The `env` keys of the site name those that hold its API keys.
 */
export const serviceEnvironment = (environment: NodeJS.ProcessEnv, site: Site): Readonly<Record<string, string>> =>
  inheritedSettings(environment, new Set(JSON.stringify(site).match(/(?<="env":")\w+/g)));

/** @param named further variables to keep */
export function inheritedSettings(
  environment: NodeJS.ProcessEnv,
  named: ReadonlySet<string> = new Set(),
): Readonly<Record<string, string>> {
  const isKept = (name: string): boolean =>
    /^\w+$/.test(name) && !EXCLUDED.test(name) && (named.has(name) || SETTINGS.some((each) => each.test(name)));
  return Object.fromEntries(
    Object.entries(environment).flatMap(([name, value]) =>
      value !== undefined && isKept(name) ? [[name, withAbsolutePaths(name, value)]] : [],
    ),
  );
}

function withAbsolutePaths(name: string, value: string): string {
  const absolute = (file: string): string => (file === '' || file.startsWith('~') ? file : path.resolve(file));
  if (name === 'HELIOTROPE_PLUGINS') return value.split(path.delimiter).map(absolute).join(path.delimiter);
  // A bare program name is looked up in PATH.
  if (name === 'HELIOTROPE_PYTHON') return path.basename(value) === value ? value : absolute(value);
  return PATHS.test(name) ? absolute(value) : value;
}

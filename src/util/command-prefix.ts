import path from 'node:path';
import { PACKAGE_FOLDER } from './package.ts';
import { withShellQuotes } from './platform/shell.ts';

/** The command that the user types to run this program. In a clone it is an npm script. */
export const COMMAND = /^(heliotrope|quickstart)$/.test(process.env.npm_lifecycle_event ?? '')
  ? 'npm run heliotrope --'
  : 'heliotrope';
export const COMMANDS = [
  'quickstart',
  'init',
  'train',
  'serve',
  'simulate',
  'run',
  'join',
  'worker',
  'site',
  'deploy',
  'invite',
  'receipts',
  'relay',
  'plan',
  'provide',
  'pause',
  'resume',
  'drain',
  'status',
  'policy',
  'rules',
  'admit',
  'chat',
  'sample',
  'export',
  'eval',
  'predict',
  'runs',
  'login',
  'logout',
  'community',
  'dashboard',
  'token',
  'market',
  'ledger',
  'meters',
  'doctor',
  'cache',
  'pytorch',
  'path',
  'completion',
] as const;
/** Matches `heliotrope` followed by a command or option, but not a folder of that name. */
const COMMAND_PATTERN = new RegExp(`\\bheliotrope (?=(?:${COMMANDS.join('|')})\\b|--)`, 'g');

const SHIPPED_FILE = /(?<![\w/\\.-])(?:docs\/(?:guides|reference|start)\/[\w-]+\.md|schema\/\w+\.schema\.json)/g;

/** Makes the paths of manual pages and schemas absolute. Only the user of a clone has them in the working directory. */
export const withShippedPaths = (text: string, isClone = import.meta.url.endsWith('.ts')): string =>
  isClone ? text : text.replace(SHIPPED_FILE, (file) => path.join(PACKAGE_FOLDER, file));

/** Rewrites the commands and shipped files in a message to the form that the user has to type. */
export const withCommandPrefix = (text: string): string =>
  withShippedPaths(withShellQuotes(COMMAND === 'heliotrope' ? text : text.replace(COMMAND_PATTERN, `${COMMAND} `)));

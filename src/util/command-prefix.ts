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

/** Rewrites the commands in a message to the form that the user has to type. */
export const withCommandPrefix = (text: string): string =>
  withShellQuotes(COMMAND === 'heliotrope' ? text : text.replace(COMMAND_PATTERN, `${COMMAND} `));

/** How the person at the keyboard calls this program: in a clone it is a script of npm. */
export const COMMAND = /^(heliotrope|quickstart)$/.test(process.env.npm_lifecycle_event ?? '')
  ? 'npm run heliotrope --'
  : 'heliotrope';
/** All that this program can be told to do. */
export const COMMANDS = [
  'quickstart',
  'init',
  'train',
  'serve',
  'simulate',
  'run',
  'join',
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
  'rules',
  'admit',
  'sample',
  'export',
  'eval',
  'predict',
  'runs',
  'dashboard',
  'token',
  'market',
  'ledger',
  'meters',
  'doctor',
  'path',
  'completion',
] as const;
/** A command of ours within a sentence, as `heliotrope join LINK`; a folder of that name is none. */
const NAMED = new RegExp(`\\bheliotrope (?=(?:${COMMANDS.join('|')})\\b|--)`, 'g');

/** What a command is called in a sentence, as the reader has to type it. */
export const asTyped = (text: string): string => (COMMAND === 'heliotrope' ? text : text.replace(NAMED, `${COMMAND} `));

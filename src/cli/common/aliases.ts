/**
 * The earlier names of flags and commands. They keep working, but help, completion and messages show only the standard
 * names. A flag's earlier name also works in `--config` files and as an environment variable.
 */

export interface FlagAlias {
  readonly old: string;
  readonly standard: string;
  /** The commands that have the flag. */
  readonly commands: readonly string[];
}

export interface CommandAlias {
  readonly old: string;
  readonly standard: string;
}

export const FLAG_ALIASES: readonly FlagAlias[] = [
  { old: '--and-islands', standard: '--evict', commands: ['invite'] },
  { old: '--by-hand', standard: '--manual', commands: ['market order'] },
  { old: '--context', standard: '--sequence-length', commands: ['eval', 'plan'] },
  { old: '--for', standard: '--objective', commands: ['plan'] },
  { old: '--host-link', standard: '--host-bandwidth', commands: ['plan'] },
  { old: '--host-speed', standard: '--host-merge-speed', commands: ['plan'] },
  { old: '--lease', standard: '--heartbeat-timeout', commands: ['serve'] },
  { old: '--most-runs', standard: '--max-runs', commands: ['serve'] },
  { old: '--notice', standard: '--grace-period', commands: ['provide'] },
  {
    old: '--parent',
    standard: '--exit-on-stdin-close',
    commands: ['train', 'serve', 'join', 'provide', 'market serve', 'market order'],
  },
  { old: '--patience', standard: '--reconnect-timeout', commands: ['join', 'relay', 'site review', 'site dry-run'] },
  { old: '--patience', standard: '--timeout', commands: ['site fetch'] },
  { old: '--quiet', standard: '--quiet-hours', commands: ['provide'] },
  { old: '--reached-at', standard: '--peer-address', commands: ['serve'] },
  { old: '--roof', standard: '--pv-peak', commands: ['provide'] },
  { old: '--silence', standard: '--heartbeat-timeout', commands: ['market serve'] },
  { old: '--stand', standard: '--keep-open', commands: ['train', 'market order'] },
  { old: '--store-patience', standard: '--store-timeout', commands: ['serve'] },
  { old: '--uplink', standard: '--bind-address', commands: ['join'] },
  { old: '--wait', standard: '--idle-timeout', commands: ['serve'] },
];

export const COMMAND_ALIASES: readonly CommandAlias[] = [
  { old: 'ledger decide', standard: 'ledger resolve' },
  { old: 'rules', standard: 'policy watch' },
  { old: 'run list', standard: 'runs status' },
  { old: 'run pause', standard: 'runs pause' },
  { old: 'run remove', standard: 'runs remove' },
  { old: 'run resume', standard: 'runs resume' },
  { old: 'run stop', standard: 'runs stop' },
  { old: 'run submit', standard: 'runs submit' },
  { old: 'token make', standard: 'token create' },
];

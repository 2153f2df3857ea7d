import { type Command, CommanderError, Help, type Option } from 'commander';

/** Flags without their dashes, separated by spaces, by heading. */
type Sections = Readonly<Record<string, string>>;

const EVERYDAY = 'Options:';
const ADDRESS = 'announce trust-proxy allow-origin tls tls-cert tls-key';
const REQUIREMENTS =
  'prefer min-speed min-uplink min-reliability gpu min-gpu-memory region attribute signed-by hours sdl';
const RUN_FLAGS = 'model data lr epochs steps batch-size set name';
const MARKET_QUERY: Sections = { [EVERYDAY]: 'islands max-price max-carbon market', 'Island selection:': REQUIREMENTS };
const SUBMISSION: Sections = {
  [EVERYDAY]: `${RUN_FLAGS} budget deadline follow yes`,
  'Host:': 'host local upload share-name',
};
const ACCOUNT_CHANGES = 'add-credits remove-credits note group suspend no-suspend';
const QUOTAS: Sections = { 'Quotas:': 'storage-gb results-gb memory-gb max-chats max-jobs max-running shares' };

/**
 * The sections of `heliotrope COMMAND --help` for commands with many options, in the order in which they are shown.
 * Options that are not listed, such as `--json`, come last in the first section.
 */
export const OPTION_SECTIONS: Readonly<Record<string, Sections>> = {
  train: {
    [EVERYDAY]: `${RUN_FLAGS} resume dry-run verbose help-all`,
    'This machine:': 'islands device engine yes torch',
    'Simulated homes:': 'homes speed',
    'Renting islands:': `on budget max-price max-carbon keep-open market ${REQUIREMENTS}`,
    'Letting other machines join:': `host port share-model ${ADDRESS}`,
  },
  chat: {
    [EVERYDAY]: 'system tokens temperature top-k top-p seed',
    'For OpenAI clients:': 'serve host port api-key',
  },
  serve: {
    [EVERYDAY]: 'host port islands share-model resume continue verbose',
    'The run, as for `train`:': RUN_FLAGS,
    'Network and TLS:': `${ADDRESS} no-lan max-up`,
    'Timeouts:': 'idle-timeout heartbeat-timeout linger',
    'Multi-run host:': 'data-root with-market market',
    'Shared storage and failover:': 'store blobs store-timeout merge-workers standby peer-address max-runs',
    'Automation:': 'config log jsonl exit-on-stdin-close',
  },
  join: {
    [EVERYDAY]: 'name device threads site yes',
    'Public page:': 'public-name public-region',
    'Private data:': 'data allow-unmasked contract epsilon no-fetch no-compare',
    'Training:': 'engine priority role no-evaluate',
    'Storage:': 'state data-cache',
    'Network:': 'at reconnect-timeout max-up max-down streams bind-address listen no-listen',
    'Automation:': 'config quiet trace exit-on-stdin-close',
  },
  provide: {
    [EVERYDAY]: 'name town pv-peak battery mode install uninstall yes',
    'Setup:': 'page lan port terminal force keep-key',
    'Location and panels:': 'lat lon time-zone grid-region tilt facing export-limit',
    'Energy policy:': 'reserve quiet-hours idle-only',
    'Meters:': 'meter home-assistant token-file evcc',
    'Hardware:': 'device engine threads power monthly-data',
    'On a market:': 'market price prices grace-period region uplink attribute exit-on-stdin-close',
  },
  plan: {
    [EVERYDAY]: 'islands device up tokens deadline objective',
    'Model and training:': 'lora quantization sequence-length loss',
    'Islands:': 'devices tokens-per-s down latency hours',
    'Coordinator:': 'host-bandwidth host-merge-speed',
    'Cost and emissions:': 'rent power-price carbon',
  },
  relay: {
    [EVERYDAY]: 'host port name merges',
    'Network and TLS:': `${ADDRESS} reconnect-timeout streams`,
    'Storage:': 'state data-cache',
  },
  'runs submit': SUBMISSION,
  'community serve': {
    [EVERYDAY]: 'host port providers free operator max-jobs grid-sources data-root require-step-checks',
    'Network and TLS:': ADDRESS,
    'Several hosts:': 'store blobs peer-address',
    'Automation:': 'log exit-on-stdin-close',
  },
  'community set': { [EVERYDAY]: `${ACCOUNT_CHANGES} display-name email`, ...QUOTAS },
  'community set-group': { [EVERYDAY]: ACCOUNT_CHANGES, ...QUOTAS },
  'market serve': {
    [EVERYDAY]: 'host port fee',
    'Network and TLS:': ADDRESS,
    'Operation:': 'store heartbeat-timeout exit-on-stdin-close',
  },
  'market plan': MARKET_QUERY,
  'market quote': MARKET_QUERY,
  'market depth': MARKET_QUERY,
  'market order': {
    [EVERYDAY]: 'budget islands max-price max-carbon keep-open manual market',
    'Island selection:': REQUIREMENTS,
    'Automation:': 'exit-on-stdin-close',
  },
};

/** The commands whose `--help` fits one screen of 80 × 24, with what it shows. `--help-all` shows the rest. */
const SHORT_HELP: Readonly<Record<string, { readonly flags: string; readonly examples: readonly string[] }>> = {
  train: {
    flags: `${RUN_FLAGS} resume dry-run json help-all`,
    examples: ['train --model Qwen/Qwen3-0.6B --data chats.jsonl', 'train run.yaml --lr 2e-4 --epochs 1'],
  },
};

/** Applies `OPTION_SECTIONS` to the commands below `parent`. Call it after all commands were added. */
export function groupOptions(parent: Command, path: readonly string[] = []): void {
  for (const command of parent.commands) {
    const names = [...path, command.name()];
    const sections = OPTION_SECTIONS[names.join(' ')];
    const short = SHORT_HELP[names.join(' ')];
    if (short !== undefined) shortenHelp(command, short);
    if (sections !== undefined) showInSections(command, sections);
    groupOptions(command, names);
  }
}

function shortenHelp(command: Command, { flags, examples }: (typeof SHORT_HELP)[string]): void {
  const outputAll = command.outputHelp.bind(command);
  command.option('--help-all', 'show all options and more examples').on('option:help-all', () => {
    outputAll();
    throw new CommanderError(0, 'commander.helpDisplayed', '(outputHelp)');
  });
  command.outputHelp = (): void => {
    const { writeOut, getOutHelpWidth } = command.configureOutput();
    const help = Object.assign(new Help(), {
      visibleOptions: () => flags.split(' ').map((name) => command.options.find((option) => option.name() === name)!),
    });
    help.prepareContext({ helpWidth: getOutHelpWidth!() });
    writeOut!(
      `${help.formatHelp(command, help)}\nExamples:\n${examples.map((line) => `  heliotrope ${line}\n`).join('')}`,
    );
  };
}

function showInSections(command: Command, sections: Sections): void {
  const listed = Object.entries(sections).flatMap(([heading, names]) =>
    names.split(' ').map((name) => ({ heading, name })),
  );
  const indexOf = (option: Option): number => listed.findIndex(({ name }) => name === option.name());
  const rankOf = (option: Option): number => (indexOf(option) < 0 ? listed.length : indexOf(option));
  for (const option of command.options) option.helpGroup(listed[indexOf(option)]?.heading ?? EVERYDAY);
  const standard = new Help();
  command.configureHelp({
    ...command.configureHelp(),
    visibleOptions: (self) => standard.visibleOptions(self).toSorted((a, b) => rankOf(a) - rankOf(b)),
    // Commander orders sections by the registration of their first option; here the table decides.
    groupItems: (_, visible, headingOf) => Map.groupBy(visible, headingOf),
  });
}

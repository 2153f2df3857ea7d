import { type Command, Help } from 'commander';

interface HelpGroup {
  readonly heading: string;
  readonly example: string;
  /** One-line summaries by command name, in the order in which they are listed. */
  readonly commands: Readonly<Record<string, string>>;
}

/** The sections of `heliotrope --help`, by what the user wants to do. */
export const HELP_GROUPS: readonly HelpGroup[] = [
  {
    heading: 'Train a model:',
    example: 'heliotrope train --model HuggingFaceTB/SmolLM2-135M-Instruct --data chats.jsonl',
    commands: {
      quickstart: 'train a small model across four islands on this machine',
      init: 'write a run file for the data in a folder',
      train: 'fine-tune a model on your data, or train from a run file',
      login: 'log in to a community server, to submit jobs with `runs`',
      logout: 'log out of the community server',
    },
  },
  {
    heading: 'Use a trained model:',
    example: 'heliotrope chat latest',
    commands: {
      chat: 'chat in the terminal, or serve a model to OpenAI clients',
      sample: 'generate text from a prompt',
      predict: 'write a prediction for each new row or image',
      eval: 'measure loss and accuracy on held-out or other data',
      export: 'write the model for transformers, PEFT, ONNX or llama.cpp',
      runs: 'list, compare and export runs; submit and control hosted runs',
      dashboard: 'show runs in a browser',
    },
  },
  {
    heading: 'Train on spare energy at home:',
    example: 'heliotrope provide --pv-peak 8kW --battery 10kWh',
    commands: {
      provide: 'set up this machine to train when its energy policy allows',
      status: 'show the status of this machine, or of a run',
      pause: 'stop training on this machine now',
      drain: 'upload the current update, then stop training',
      resume: 'end a pause, or train for a while regardless of the sun',
      meters: 'list and test meters and inverters',
    },
  },
  {
    heading: 'Join a run that someone else hosts:',
    example: 'heliotrope join amber-fox-42',
    commands: {
      join: 'join a run as an island, by link or by code',
      site: 'review, approve and audit a run as a federation member',
      deploy: 'generate a launch file for GPU hosts and clusters',
      receipts: 'list and verify the receipts for merged work',
    },
  },
  {
    heading: 'Host runs for other machines:',
    example: 'heliotrope serve run.yaml --host 0.0.0.0',
    commands: {
      serve: 'host one run, or all runs that are submitted',
      community: 'run one server for many tenants and providers',
      invite: 'create or revoke invitation links',
      admit: 'accept or refuse an island that asks to join',
      token: 'create, list and revoke API tokens',
      relay: "aggregate a region's updates before they cross a slow link",
      worker: 'merge a share of a model that is too large for its host',
    },
  },
  {
    heading: 'Rent or offer compute:',
    example: 'heliotrope market plan run.yaml --max-carbon 50',
    commands: {
      market: 'rent islands, offer them, or host a market',
      ledger: 'show, deposit and withdraw credits',
    },
  },
  {
    heading: 'Estimate before you train:',
    example: 'heliotrope plan 107B --islands 20 --up 1Gbit/s',
    commands: {
      plan: 'estimate time, cost and emissions for a model size',
      simulate: 'simulate a run over described homes and links',
    },
  },
  {
    heading: 'Troubleshoot and integrate:',
    example: 'heliotrope doctor',
    commands: {
      doctor: 'check this machine and report what is missing',
      cache: 'list, clear or limit the cached base models',
      pytorch: 'install, check or remove the PyTorch that trains on GPUs',
      path: 'print where the included examples and docs are',
      policy: "stream the energy policy's decisions to another program",
      completion: 'print a shell completion script',
      help: 'show the options and examples of a command',
    },
  },
];

const ORDER: readonly string[] = HELP_GROUPS.flatMap(({ commands }) => Object.keys(commands));
const groupOf = (command: Command): HelpGroup | undefined =>
  HELP_GROUPS.find(({ commands }) => Object.hasOwn(commands, command.name()));

/** Lists the program's commands by group, each group with one example. Call it after all commands were added. */
export function groupCommands(program: Command): void {
  const standard = new Help();
  program.configureHelp({
    ...program.configureHelp(),
    visibleCommands: (self) =>
      standard
        .visibleCommands(self)
        .map((command) => command.helpGroup(groupOf(command)?.heading ?? ''))
        .toSorted((a, b) => ORDER.indexOf(a.name()) - ORDER.indexOf(b.name())),
    // Commander orders groups by the registration of their first command; here the table decides.
    groupItems: (_, visible, headingOf) => Map.groupBy(visible, headingOf),
    subcommandTerm: (command) => command.name(),
    subcommandDescription: (command) => groupOf(command)?.commands[command.name()] ?? command.description(),
    formatItemList: (heading, items, helper) => {
      const example = HELP_GROUPS.find((group) => group.heading === heading)?.example;
      return standard.formatItemList(heading, example === undefined ? items : [...items, `  $ ${example}`], helper);
    },
  });
}

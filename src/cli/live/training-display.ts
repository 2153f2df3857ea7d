import path from 'node:path';
import type { TrainEvent } from '../../api/types.ts';
import { compact, count } from '../../util/format.ts';
import { type Detail, ProgressDisplay, type ProgressPanel, UNKNOWN_RUN_LENGTH } from './progress-display.ts';

export interface TrainingDisplayOptions {
  readonly environment: NodeJS.ProcessEnv;
  readonly verbose?: boolean | undefined;
  /** Other machines may join. */
  readonly admitsOthers?: boolean | undefined;
  readonly panel?: ProgressPanel | undefined;
}

/** Shows the events of `train` on this machine, from the first notice until the summary is printed. */
export class TrainingDisplay {
  readonly #display: ProgressDisplay;
  readonly #options: TrainingDisplayOptions;

  constructor(out: NodeJS.WriteStream, options: TrainingDisplayOptions) {
    this.#options = options;
    this.#display = new ProgressDisplay(out, UNKNOWN_RUN_LENGTH, options.environment, options.panel, options);
  }

  emit(event: TrainEvent): void {
    if (event.kind === 'record') return this.#display.take(event.record);
    if (event.kind === 'notice') return this.say(event.sentence);
    const { verbose, panel, admitsOthers } = this.#options;
    const isAlone = event.islands === 1 && panel === undefined;
    const detail: Detail = verbose === true || admitsOthers === true ? 'all' : isAlone ? 'one-machine' : 'progress';
    this.#display.begin(event, detail);
    const islands = detail === 'one-machine' ? '' : `${count(event.islands, 'island')}, `;
    if (event.keptAs !== null) this.say(`the earlier run is kept in ${path.relative('', event.keptAs)}`);
    this.say(`${islands}${compact(event.parameters)} parameters, folder ${path.relative('', event.folder) || '.'}`);
    if (event.dashboard !== null) this.say(`to watch it in a browser: ${event.dashboard}`);
    if (admitsOthers === true) this.say(`to join from another machine: heliotrope join '${event.invitation}'`);
    for (const notice of event.notices) this.say(notice);
  }

  say(sentence: string): void {
    this.#display.say(sentence);
  }

  finish(): void {
    this.#display.finish();
  }
}

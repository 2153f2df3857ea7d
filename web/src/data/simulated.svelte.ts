import type { RunLine } from '../../../src/api/schemas/runs.ts';

type Shown = Pick<RunLine, 'run' | 'simulation'>;

/** The simulated runs on the current page. The banner, the figures and every chart download read their label here. */
class Simulated {
  #shown = $state.raw<readonly Shown[]>([]);
  /** `run` is set only if the page shows several runs. */
  readonly runs = $derived(
    this.#shown.flatMap(({ run, simulation }) =>
      simulation == null ? [] : [{ ...simulation, run: this.#shown.length > 1 ? run : null }],
    ),
  );
  readonly any = $derived(this.runs.length > 0);
  /** One line for each simulated run. */
  readonly notices = $derived(
    this.runs.map(({ run, label, note }) => `${run === null ? '' : `${run}: `}${label}. ${note}`),
  );

  /** Declares the runs of a page for as long as the calling component lives. */
  follow(runs: () => readonly Shown[]): void {
    $effect(() => {
      this.#shown = runs();
      return () => {
        this.#shown = [];
      };
    });
  }
}

export const simulated = new Simulated();

<script lang="ts">
  import { lossFigure } from '../../../src/util/format.ts';
  import { shownEmissions } from '../../../src/energy/accounting/emissions.ts';
  import type { Sweep, SweepCurves, SweepTrial } from '../../../src/api/schemas/sweeps.ts';
  import { jobProgressOf, jobStepsOf, stepScaleOf } from '../../../src/api/schemas/progress.ts';
  import Chart from '../charts/Chart.svelte';
  import { gramsCO2e, integer, watthours } from '../charts/curves.ts';
  import Lines, { type Line } from '../charts/Lines.svelte';
  import { remove, send } from '../data/api.ts';
  import { poll, Resource } from '../data/resource.svelte.ts';
  import { router } from '../data/router.svelte.ts';
  import ConfirmButton from '../design/ConfirmButton.svelte';
  import ErrorAlert from '../design/ErrorAlert.svelte';
  import Figures from '../design/Figures.svelte';
  import Headline from '../design/Headline.svelte';
  import Scroll from '../design/Scroll.svelte';
  import State from '../design/State.svelte';
  import { credits } from './market/prices.ts';

  /** The trials of a sweep side by side: their values, validation losses and costs. */
  const { run: id }: { run: string } = $props();
  const resource = new Resource<Sweep>();
  const history = new Resource<SweepCurves>();
  const sweep = $derived(resource.data);
  const path = $derived(`/v1/sweeps/${encodeURIComponent(id)}`);
  const refresh = async () => void (await Promise.all([resource.load(path), history.load(`${path}/curves`)]));
  poll(refresh);

  /** The leading trials get a style and a legend entry each. More could not be told apart. */
  const LEADERS = [
    { color: 'training', shape: 'line' },
    { color: 'ink', shape: 'dashed' },
    { color: 'other', shape: 'line' },
    { color: 'other', shape: 'dashed' },
  ] as const;
  const OTHERS = { color: 'unknown', shape: 'line' } as const;
  const STOPS: Readonly<Record<string, string>> = { pruned: 'fell behind', budget: 'no credits', deadline: 'deadline' };

  const orderOf = (trial: SweepTrial): number => (trial.id === sweep?.best ? -Number.MAX_VALUE : (trial.validationLoss ?? Number.MAX_VALUE));
  const trials = $derived(sweep?.incomparable === null ? sweep.trials.toSorted((a, b) => Math.sign(orderOf(a) - orderOf(b))) : (sweep?.trials ?? []));
  const keys = $derived(Object.keys(trials[0]?.values ?? {}));
  const best = $derived(trials.find((trial) => trial.id === sweep?.best));
  const ended = $derived(trials.filter(({ endedAtS }) => endedAtS !== null).length);
  const shown = (value: unknown): string => (typeof value === 'string' ? value : JSON.stringify(value));
  const short = (value: number) => String(Number(value.toPrecision(4)));

  const sentence = $derived.by(() => {
    if (best === undefined) return `${sweep?.name}: ${ended} of ${trials.length} trials have ended.`;
    return `${best.name} is the best trial${sweep?.endedAtS === null ? ' so far' : ''}, with a validation loss of ${lossFigure(best.validationLoss!)}.`;
  });

  const drawn = $derived.by(() => {
    const scales = new Map(trials.map((trial) => [trial.id, stepScaleOf(jobStepsOf(trial))]));
    const curves = new Map(history.data?.curves.map(({ job, points }) => [job, new Map(points.map(({ step, validationLoss }) => [scales.get(job)?.(step) ?? step, validationLoss]))]));
    const x = [...new Set([...curves.values()].flatMap((curve) => [...curve.keys()]))].toSorted((a, b) => a - b);
    const lines = trials
      .filter((trial) => curves.get(trial.id)?.size)
      .map((trial, i): Line => ({ name: trial.name, values: x.map((step) => curves.get(trial.id)!.get(step) ?? null), ...(LEADERS[i] ?? OTHERS) }));
    const legend = lines.length > LEADERS.length + 1 ? [...lines.slice(0, LEADERS.length), { name: 'other trials', ...OTHERS }] : lines;
    return { x, lines, legend };
  });

  const figures = $derived.by(() => {
    if (sweep === undefined) return [];
    const { budgetMicro, spentMicro, energyWh, earlyStopping } = sweep;
    const emissions = shownEmissions(sweep);
    const pruned = trials.filter(({ status }) => status.reason === 'pruned').length;
    return [
      { name: 'Trials ended', value: integer(ended), note: `of ${trials.length}` },
      { name: 'Stopped early', value: earlyStopping ? integer(pruned) : 'off' },
      ...(budgetMicro === null ? [] : [{ name: 'Credits spent', value: credits(spentMicro), note: `of ${credits(budgetMicro)}` }]),
      ...(sweep.epsilon == null ? [] : [{ name: 'Total ε', value: String(Number(sweep.epsilon.toPrecision(4))), note: 'of all trials' }]),
      { name: 'Energy', value: energyWh === null ? '–' : watthours(energyWh), quality: sweep.energyQuality },
      { name: 'Emissions', value: emissions === undefined ? '–' : gramsCO2e(emissions.gCO2e), note: emissions?.method },
    ];
  });
</script>

{#if resource.problem !== undefined}<ErrorAlert main={sweep === undefined} problem={resource.problem} />{/if}
{#if sweep !== undefined}
  <div class="head">
    <Headline text={sentence} />
    {#if sweep.incomparable !== null}<p>The trials are not ranked, because {sweep.incomparable}.</p>{/if}
    <div class="buttons">
      {#if best !== undefined}<a class="button primary" href="/jobs/{encodeURIComponent(best.id)}">Open the best model</a>{/if}
      {#if sweep.endedAtS === null}
        <ConfirmButton
          name="Cancel sweep"
          icon="stop"
          danger
          dismiss="Keep it"
          question="Cancel {sweep.name}?"
          consequence="All trials stop, and their models so far are kept.{sweep.budgetMicro === null ? '' : ' Unused credits are refunded.'}"
          act={() => send(`${path}/cancel`, {}).then(refresh)}
        />
      {:else}
        <ConfirmButton
          name="Delete"
          icon="remove"
          danger
          question="Delete {sweep.name}?"
          consequence="This deletes all {trials.length} trials with their models, including the best. It cannot be undone."
          act={() => remove(path).then(() => router.go('/jobs'))}
        />
      {/if}
    </div>
  </div>
  <Figures {figures} />
  {#if drawn.x.length > 1}
    <Chart
      title="Validation loss vs. steps"
      description={sentence}
      keys={drawn.legend}
      columns={[{ name: 'Step', values: drawn.x, format: integer }, ...drawn.lines.map(({ name, values }) => ({ name, values, format: short }))]}
    >
      <Lines x={drawn.x} lines={drawn.lines.toReversed()} height={320} formatX={integer} formatY={short} />
    </Chart>
  {/if}
  <section>
    <h2>Trials</h2>
    <Scroll label="Table of trials">
      <table>
        <thead>
          <tr>
            <th scope="col">Trial</th>
            <th scope="col" class="number">Validation loss</th>
            {#each keys as key (key)}<th scope="col" class="number">{key}</th>{/each}
            <th scope="col">State</th>
            <th scope="col" class="number">Steps</th>
            {#if sweep.budgetMicro !== null}<th scope="col" class="number">Credits</th>{/if}
          </tr>
        </thead>
        <tbody>
          {#each trials as trial (trial.id)}
            {const { steps, totalSteps } = $derived(jobProgressOf(trial))}
            <tr class={{ best: trial === best }}>
              <th scope="row"><a href="/jobs/{encodeURIComponent(trial.id)}">{trial.name}</a></th>
              <td class="number">{trial.validationLoss == null ? '–' : lossFigure(trial.validationLoss, 4)}</td>
              {#each keys as key (key)}<td class="number">{shown(trial.values[key])}</td>{/each}
              <td><div class="state"><State state={trial.state} /> {#if trial.state === 'stopped'}<span class="small muted">{STOPS[trial.status.reason] ?? ''}</span>{/if}</div></td>
              <td class="number">{integer(steps)}{totalSteps ? ` of ${integer(totalSteps)}` : ''}</td>
              {#if sweep.budgetMicro !== null}<td class="number">{credits(trial.spentMicro)}</td>{/if}
            </tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
  </section>
{/if}

<style>
  .head {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: var(--s3);
  }
  .buttons {
    display: flex;
    flex-wrap: wrap;
    gap: var(--s2);
  }
  tbody {
    white-space: nowrap;
  }
  .state {
    display: flex;
    align-items: center;
    gap: var(--s2);
  }
  .best {
    font-weight: 600;
  }
</style>

<script lang="ts">
  import { lossFigure } from '../../../src/util/format.ts';
  import { progressIn, stepScaleOf } from '../../../src/api/schemas/progress.ts';
  import { shownEmissions } from '../../../src/energy/accounting/emissions.ts';
  import type { Curve } from '../../../src/api/schemas/history.ts';
  import type { Run } from '../../../src/api/schemas/runs.ts';
  import { differences, incomparableIn, settingsOf } from '../../../src/coordinator/config/run-differences.ts';
  import Chart from '../charts/Chart.svelte';
  import { bytes, compact, duration, X_AXES, type XAxis, xAxesOf, emissionsText, integer, canBeAxis, inMergedSteps, watthours } from '../charts/curves.ts';
  import Lines, { type Line } from '../charts/Lines.svelte';
  import { router } from '../data/router.svelte.ts';
  import { ApiError, get, getText, type Problem, queryOf, runPath } from '../data/api.ts';
  import { simulated } from '../data/simulated.svelte.ts';
  import Choice from '../design/Choice.svelte';
  import Scroll from '../design/Scroll.svelte';
  import Headline from '../design/Headline.svelte';
  import ErrorAlert from '../design/ErrorAlert.svelte';
  import { xAtLoss } from './compare.ts';

  interface Compared {
    readonly run: Run;
    readonly curve: Curve;
    readonly settings: ReadonlyMap<string, string>;
  }

  const MAX_RUNS = 5;
  /** Runs are distinguished by color and line style. */
  const LINE_STYLES = [
    { color: 'training', shape: 'line' },
    { color: 'ink', shape: 'dashed' },
    { color: 'other', shape: 'line' },
    { color: 'other', shape: 'dashed' },
    { color: 'muted', shape: 'line' },
  ] as const;

  const names = $derived((router.query.get('runs') ?? '').split(',').filter(Boolean).slice(0, MAX_RUNS));
  let compared = $state.raw<readonly Compared[]>();
  let problem = $state<Problem>();
  simulated.follow(() => (compared ?? []).map(({ run }) => run));

  $effect(() => {
    const asked = names;
    Promise.all(asked.map(one)).then(
      (all) => {
        if (asked === names) [compared, problem] = [all, undefined];
      },
      (error) => {
        if (!(error instanceof ApiError)) throw error;
        problem = error.problem;
      },
    );
  });

  async function one(name: string): Promise<Compared> {
    const [run, curve, file] = await Promise.all([
      get<Run>(runPath(name)),
      get<Curve>(runPath(name, 'curve') + queryOf({ points: 500 })),
      getText(runPath(name, 'file')),
    ]);
    return { run, curve: inMergedSteps(curve, stepScaleOf(run)), settings: settingsOf(file) };
  }

  /** Axis labels use the first run's unit; runs with different units are hardly comparable anyway. */
  const axes = $derived(xAxesOf(compared?.[0]?.curve ?? { unit: 'tokens' }));
  const known = $derived(
    Object.fromEntries(X_AXES.map((axis) => [axis, (compared ?? []).every(({ curve }) => canBeAxis(axes[axis].values(curve)))])),
  );
  const against = $derived.by<XAxis>(() => {
    const asked = router.query.get('against') as XAxis | null;
    return asked !== null && known[asked] === true ? asked : 'step';
  });
  const axis = $derived(axes[against]);

  /** Validation losses over a shared x axis: the sorted union of all runs' x values. */
  const drawn = $derived.by(() => {
    const points = (compared ?? []).map(({ curve }) => {
      const xValues = axis.values(curve);
      return curve.validationLoss.flatMap((loss, i) => (loss === null || xValues[i] == null ? [] : [[xValues[i]!, loss] as const]));
    });
    const x = [...new Set(points.flat().map(([value]) => value))].toSorted((a, b) => a - b);
    const lines: Line[] = points.map((of, i) => {
      const at = new Map(of);
      return { name: nameOf(compared![i]!.run), values: x.map((value) => at.get(value) ?? null), ...LINE_STYLES[i % LINE_STYLES.length]! };
    });
    return { x, lines };
  });

  const sentence = $derived.by(() => {
    const [a, b] = compared ?? [];
    if (a === undefined || b === undefined) return 'Select at least two runs.';
    const different = incomparableIn(compared!.map(({ settings }) => settings));
    if (different !== undefined) return `The losses are not comparable: these runs use different ${different}.`;
    if (['energy', 'carbon', 'cost'].includes(against) && !a.run.simulation !== !b.run.simulation)
      return `${nameOf((a.run.simulation ? a : b).run)} is simulated, so its ${axis.name.toLowerCase()} cannot be compared with that of a real run.`;
    const best = ({ curve }: Compared) => Math.min(...curve.validationLoss.filter((loss) => loss !== null));
    const loss = Math.max(best(a), best(b));
    const [first, second] = [a, b].map(({ curve }) => xAtLoss(curve.validationLoss, axis.values(curve), loss));
    if (!Number.isFinite(loss) || first == null || second == null || first === 0 || second === 0)
      return `${nameOf(a.run)} and ${nameOf(b.run)} cannot be compared by ${axis.name.toLowerCase()} yet.`;
    const [better, other, share] = first <= second ? [a, b, first / second] : [b, a, second / first];
    const word = { step: 'fewer steps', tokens: `fewer ${a.curve.unit}`, time: 'less time', energy: 'less energy', carbon: 'lower emissions', cost: 'lower cost' }[against];
    if (share > 0.995) return `${nameOf(a.run)} and ${nameOf(b.run)} reached a validation loss of ${lossFigure(loss)} with about the same ${axis.name.toLowerCase()}.`;
    return `${nameOf(better.run)} reached a validation loss of ${lossFigure(loss)} with ${Math.round(100 * (1 - share))} % ${word} than ${nameOf(other.run)}.`;
  });

  const marked = (run: Run, value: string) => (run.simulation ? `${value} (simulated)` : value);
  const FIGURES: readonly [string, (run: Run) => string][] = [
    ['Validation loss', (run) => run.validationLoss == null ? '–' : lossFigure(run.validationLoss)],
    ['Steps', (run) => integer(progressIn(run).steps)],
    ['Training data', (run) => `${compact(progressIn(run).tokens)} ${run.unit}`],
    ['Islands', (run) => integer(Object.values(run.islands).reduce((sum, number) => sum + number, 0))],
    ['Time', (run) => duration(run.wallS)],
    ['Traffic per island', (run) => bytes(run.bytes.sentPerIsland)],
    ['Energy', (run) => (run.energyWh === null ? '–' : marked(run, watthours(run.energyWh)))],
    ['Emissions', (run) => (run.gCO2e === null ? '–' : marked(run, emissionsText(shownEmissions(run)!)))],
  ];
  const settings = $derived(differences((compared ?? []).map((one) => one.settings)));
  const formatX = $derived((value: number) => axis.format(value, compared![0]!.curve));
  const short = (value: number) => String(Number(value.toPrecision(4)));

  /** Jobs may have the same name, and then keep their IDs. */
  function nameOf({ run, title }: { run: string; title?: string | undefined }): string {
    return title === undefined || compared?.some((other) => other.run.run !== run && other.run.title === title) ? run : title;
  }
</script>

{#if problem !== undefined}<ErrorAlert main {problem} />{/if}
{#if compared !== undefined}
  <Headline text={sentence} />
  {#if compared.length > 1}
    <Chart
      title="Validation loss vs. {axis.name.toLowerCase()}"
      description={sentence}
      keys={drawn.lines}
      columns={[{ name: axis.label, values: drawn.x, format: formatX }, ...drawn.lines.map(({ name, values }) => ({ name, values, format: short }))]}
    >
      {#snippet tools()}
        <Choice
          label="X axis"
          value={against}
          options={X_AXES.map((value) => ({ value, name: axes[value].name, missing: known[value] ? undefined : 'Not available for all selected runs.' }))}
          choose={(value) => router.set({ against: value === 'step' ? null : value })}
        />
      {/snippet}
      <Lines x={drawn.x} lines={drawn.lines} height={340} {formatX} formatY={short} />
    </Chart>
    <section>
      <h2>Summary</h2>
      <Scroll label="Summary">
        <table>
          <thead><tr><td></td>{#each compared as { run } (run.run)}<th scope="col" class="number"><a href="/runs/{encodeURIComponent(run.run)}">{nameOf(run)}</a></th>{/each}</tr></thead>
          <tbody>
            {#each FIGURES.filter(([, of]) => compared!.some(({ run }) => of(run) !== '–')) as [name, of] (name)}
              <tr><th scope="row">{name}</th>{#each compared as { run } (run.run)}<td class="number">{of(run)}</td>{/each}</tr>
            {/each}
          </tbody>
        </table>
      </Scroll>
    </section>
    <section>
      <h2>Run file differences</h2>
      {#if settings.length === 0}
        <p class="muted">All settings are identical.</p>
      {:else}
        <Scroll label="Settings">
          <table class="settings">
            <thead><tr><td></td>{#each compared as { run } (run.run)}<th scope="col">{nameOf(run)}</th>{/each}</tr></thead>
            <tbody>
              {#each settings as { name, values } (name)}
                <tr>
                  <th scope="row"><code>{name}</code></th>
                  {#each values as value, i (i)}<td>{#if value === null}<span class="muted">–</span>{:else}<code>{value}</code>{/if}</td>{/each}
                </tr>
              {/each}
            </tbody>
          </table>
        </Scroll>
      {/if}
    </section>
  {:else}
    <p><a href="/">All runs</a>: select the runs to compare.</p>
  {/if}
{/if}

<style>
  table {
    margin-top: var(--s3);
  }
  code {
    overflow-wrap: anywhere;
  }
  /* On narrow screens, put a setting's name above its values so that it does not wrap. */
  @media (max-width: 40rem) {
    .number {
      white-space: normal;
    }
    .settings tr {
      display: grid;
      grid-auto-columns: minmax(0, 1fr);
      grid-auto-flow: column;
    }
    .settings thead td {
      display: none;
    }
    .settings th[scope='row'] {
      grid-column: 1 / -1;
      padding-bottom: 0;
      border-bottom: 0;
    }
    .settings th[scope='row'] ~ td {
      grid-row: 2;
    }
  }
</style>

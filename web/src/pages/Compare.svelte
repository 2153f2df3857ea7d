<script lang="ts">
  import type { Curve } from '../../../src/report/api/history.ts';
  import type { Run } from '../../../src/report/api/runs.ts';
  import Chart from '../charts/Chart.svelte';
  import { bytes, compact, duration, EFFORTS, type Effort, effortsOf, gramsCO2e, integer, isKnown, watthours } from '../charts/curves.ts';
  import Lines, { type Line } from '../charts/Lines.svelte';
  import { address } from '../data/address.svelte.ts';
  import { ApiError, get, getText, type Problem, queryOf, runPath } from '../data/api.ts';
  import { simulated } from '../data/simulated.svelte.ts';
  import Choice from '../design/Choice.svelte';
  import Scroll from '../design/Scroll.svelte';
  import Sentence from '../design/Sentence.svelte';
  import Trouble from '../design/Trouble.svelte';
  import { differences, effortAt, settingsOf } from './compare.ts';

  interface Compared {
    readonly run: Run;
    readonly curve: Curve;
    readonly settings: ReadonlyMap<string, string>;
  }

  const MOST = 5;
  /** Told apart by colour and by dashes. */
  const LOOKS = [
    { color: 'training', shape: 'line' },
    { color: 'ink', shape: 'dashed' },
    { color: 'other', shape: 'line' },
    { color: 'other', shape: 'dashed' },
    { color: 'muted', shape: 'line' },
  ] as const;

  const names = $derived((address.query.get('runs') ?? '').split(',').filter(Boolean).slice(0, MOST));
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
    return { run, curve, settings: settingsOf(file) };
  }

  /** In the words of the first: runs that count other things have little in common. */
  const efforts = $derived(effortsOf(compared?.[0]?.curve ?? { unit: 'tokens' }));
  const known = $derived(
    Object.fromEntries(EFFORTS.map((effort) => [effort, (compared ?? []).every(({ curve }) => isKnown(efforts[effort].values(curve)))])),
  );
  const against = $derived.by<Effort>(() => {
    const asked = address.query.get('against') as Effort | null;
    return asked !== null && known[asked] === true ? asked : 'step';
  });
  const effort = $derived(efforts[against]);

  /** Validation losses over one common x: the efforts of all runs, in order. */
  const drawn = $derived.by(() => {
    const points = (compared ?? []).map(({ curve }) => {
      const efforts = effort.values(curve);
      return curve.validationLoss.flatMap((loss, i) => (loss === null || efforts[i] == null ? [] : [[efforts[i]!, loss] as const]));
    });
    const x = [...new Set(points.flat().map(([value]) => value))].toSorted((a, b) => a - b);
    const lines: Line[] = points.map((of, i) => {
      const at = new Map(of);
      return { name: compared![i]!.run.run, values: x.map((value) => at.get(value) ?? null), ...LOOKS[i % LOOKS.length]! };
    });
    return { x, lines };
  });

  const sentence = $derived.by(() => {
    const [a, b] = compared ?? [];
    if (a === undefined || b === undefined) return 'Choose two runs or more.';
    if (['energy', 'carbon', 'cost'].includes(against) && !a.run.simulation !== !b.run.simulation)
      return `${(a.run.simulation ? a : b).run.run} is simulated, so its ${effort.name.toLowerCase()} cannot be compared with that of a real run.`;
    const best = ({ curve }: Compared) => Math.min(...curve.validationLoss.filter((loss) => loss !== null));
    const loss = Math.max(best(a), best(b));
    const [first, second] = [a, b].map(({ curve }) => effortAt(curve.validationLoss, effort.values(curve), loss));
    if (!Number.isFinite(loss) || first == null || second == null || first === 0 || second === 0)
      return `${a.run.run} and ${b.run.run} cannot be compared by ${effort.name.toLowerCase()} yet.`;
    const [better, other, share] = first <= second ? [a, b, first / second] : [b, a, second / first];
    const word = { step: 'fewer steps', tokens: `fewer ${a.curve.unit}`, time: 'less time', energy: 'less energy', carbon: 'less carbon', cost: 'less money' }[against];
    if (share > 0.995) return `${a.run.run} and ${b.run.run} took the same to reach a loss of ${loss.toFixed(3)}.`;
    return `${better.run.run} reached a loss of ${loss.toFixed(3)} with ${Math.round(100 * (1 - share))} % ${word} than ${other.run.run}.`;
  });

  const marked = (run: Run, value: string) => (run.simulation ? `${value} (simulated)` : value);
  const FIGURES: readonly [string, (run: Run) => string][] = [
    ['Loss on held-out data', (run) => run.validationLoss?.toFixed(4) ?? '–'],
    ['Steps', (run) => integer(run.runStep)],
    ['Trained on', (run) => `${compact(run.tokens)} ${run.unit}`],
    ['Islands', (run) => integer(Object.values(run.islands).reduce((sum, number) => sum + number, 0))],
    ['Time', (run) => duration(run.wallS)],
    ['Exchanged by each island', (run) => bytes(run.bytes.sentPerIsland)],
    ['Energy', (run) => (run.energyWh === null ? 'not known' : marked(run, watthours(run.energyWh)))],
    ['Emissions', (run) => (run.gCO2e === null ? 'not known' : marked(run, gramsCO2e(run.gCO2e)))],
  ];
  const settings = $derived(differences((compared ?? []).map((one) => one.settings)));
  const formatX = $derived((value: number) => effort.format(value, compared![0]!.curve));
  const short = (value: number) => String(Number(value.toPrecision(4)));
</script>

{#if problem !== undefined}<Trouble main {problem} />{/if}
{#if compared !== undefined}
  <Sentence text={sentence} />
  {#if compared.length > 1}
    <Chart
      title="Loss on held-out data against {effort.name.toLowerCase()}"
      says={sentence}
      keys={drawn.lines}
      columns={[{ name: effort.label, values: drawn.x, format: formatX }, ...drawn.lines.map(({ name, values }) => ({ name, values, format: short }))]}
    >
      {#snippet tools()}
        <Choice
          label="Against what"
          value={against}
          options={EFFORTS.map((value) => ({ value, name: efforts[value].name, missing: known[value] ? undefined : 'Not known of every run here.' }))}
          choose={(value) => address.set({ against: value === 'step' ? null : value })}
        />
      {/snippet}
      <Lines x={drawn.x} lines={drawn.lines} height={340} {formatX} formatY={short} />
    </Chart>
    <section>
      <h2>Beside each other</h2>
      <Scroll label="Beside each other">
        <table>
          <thead><tr><td></td>{#each compared as { run } (run.run)}<th scope="col" class="number"><a href="/runs/{encodeURIComponent(run.run)}">{run.run}</a></th>{/each}</tr></thead>
          <tbody>
            {#each FIGURES as [name, of] (name)}
              <tr><th scope="row">{name}</th>{#each compared as { run } (run.run)}<td class="number">{of(run)}</td>{/each}</tr>
            {/each}
          </tbody>
        </table>
      </Scroll>
    </section>
    <section>
      <h2>What their run files say differently</h2>
      {#if settings.length === 0}
        <p class="muted">Nothing: all settings are the same.</p>
      {:else}
        <Scroll label="Settings">
          <table class="settings">
            <thead><tr><td></td>{#each compared as { run } (run.run)}<th scope="col">{run.run}</th>{/each}</tr></thead>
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
    <p><a href="/">All runs</a>: tick the ones to compare.</p>
  {/if}
{/if}

<style>
  table {
    margin-top: var(--s3);
  }
  code {
    overflow-wrap: anywhere;
  }
  /* The name of a setting stands above its values, where it would be broken beside them. */
  @media (max-width: 40rem) {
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

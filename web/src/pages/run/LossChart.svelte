<script lang="ts">
  import type { Curve } from '../../../../src/report/api/history.ts';
  import Chart from '../../charts/Chart.svelte';
  import { EFFORTS, effortFor, effortsOf, isKnown, pick, rowsWith, smooth } from '../../charts/curves.ts';
  import Lines, { type Line } from '../../charts/Lines.svelte';
  import { address } from '../../data/address.svelte.ts';
  import Choice from '../../design/Choice.svelte';

  /** The loss against all that it took: steps, tokens, time, energy, carbon or money. */
  const { curve, text, nextMergeStep }: { curve: Curve; text: boolean; nextMergeStep: number | null } = $props();

  const efforts = $derived(effortsOf(curve));
  const known = $derived(Object.fromEntries(EFFORTS.map((effort) => [effort, isKnown(efforts[effort].values(curve))])));
  const against = $derived(effortFor(curve, address.query.get('against')));
  const perplexity = $derived(text && address.query.get('as') === 'perplexity');
  const log = $derived(address.query.get('scale') === 'log');
  let strength = $state(0.5);
  let row = $state<number | null>(null);

  const effort = $derived(efforts[against]);
  const rows = $derived(rowsWith(effort.values(curve)));
  const x = $derived(pick(effort.values(curve), rows) as number[]);
  const shown = (values: readonly (number | null)[]) =>
    pick(values, rows).map((value) => (value === null || !perplexity ? value : Math.exp(value)));
  const raw = $derived(shown(curve.loss));
  const validation = $derived(shown(curve.validationLoss));
  const lines = $derived<readonly Line[]>([
    { name: 'Training, as measured', values: raw, color: 'training', shape: 'faint' },
    { name: 'Training, smoothed', values: smooth(raw, strength), color: 'training' },
    { name: 'Held-out data, merged model', values: validation, color: 'ink', shape: 'dots' },
  ]);
  const formatX = $derived((value: number) => effort.format(value, curve));
  const formatY = (value: number): string => String(Number(value.toPrecision(4)));
  const name = $derived(perplexity ? 'Perplexity' : 'Loss');

  const last = (values: readonly (number | null)[], from: number): number | null => {
    for (let i = from; i >= 0; i--) if (values[i] !== null && values[i] !== undefined) return values[i]!;
    return null;
  };
  const at = $derived(row === null || row >= rows.length ? rows.length - 1 : row);
  const figure = (value: number | null) => (value === null ? '–' : value.toFixed(value < 100 ? 3 : 1));
  const readings = $derived([
    [`${name}, held-out`, figure(last(validation, at))],
    [`${name}, training`, figure(last(lines[1]!.values, at))],
  ]);
  const spent = $derived(
    EFFORTS.flatMap((one) => {
      const value = known[one] === true ? last(efforts[one].values(curve), rows[at] ?? -1) : null;
      return [[efforts[one].name, value === null ? 'not known' : efforts[one].format(value, curve), one] as const];
    }),
  );
  const says = $derived.by(() => {
    const first = validation.find((value) => value !== null) ?? raw.find((value) => value !== null) ?? null;
    const end = last(validation, validation.length - 1) ?? last(raw, raw.length - 1);
    if (first === null || end === null || x.length === 0) return `${name} is not measured yet.`;
    return `${name} went from ${figure(first)} to ${figure(end)} within ${formatX(x.at(-1)!)} (${effort.label}).`;
  });
  const columns = $derived([
    ...EFFORTS.filter((one) => known[one]).map((one) => ({
      name: efforts[one].label,
      values: pick(efforts[one].values(curve), rows),
      format: (value: number) => efforts[one].format(value, curve),
    })),
    ...lines.filter((_, i) => i !== 1).map(({ name: title, values }) => ({ name: title, values, format: formatY })),
  ]);
</script>

<Chart title="{name} against {effort.name.toLowerCase()}" {says} keys={lines} {columns}>
  {#snippet heading()}
    <div class="heading">
      <h2>{name} against</h2>
      <Choice
        label="Against what"
        value={against}
        options={EFFORTS.map((value) => ({ value, name: efforts[value].name.toLowerCase(), missing: known[value] ? undefined : efforts[value].missing }))}
        choose={(value) => address.set({ against: value === 'step' ? null : value })}
      />
    </div>
  {/snippet}
  {#snippet tools()}
    <span class="fine">
      {#if text}
        <label><input type="checkbox" checked={perplexity} onchange={() => address.set({ as: perplexity ? null : 'perplexity' })} />Perplexity</label>
      {/if}
      <label><input type="checkbox" checked={log} onchange={() => address.set({ scale: log ? null : 'log' })} />Log scale</label>
      <label>Smoothing<input type="range" min="0" max="1" step="0.05" bind:value={strength} /></label>
    </span>
  {/snippet}
  {#snippet beside()}
    <div class="readings">
      <p>{row === null ? 'So far' : 'Up to here'}</p>
      <dl>
        {#each readings as [title, value] (title)}<div class="reading"><dt>{title}</dt><dd>{value}</dd></div>{/each}
        {#each spent as [title, value, one] (title)}<div class:chosen={one === against}><dt>{title}</dt><dd>{value}</dd></div>{/each}
      </dl>
    </div>
  {/snippet}
  {#key against}<Lines {x} {lines} {log} {formatX} {formatY} height={340} group="run" over={(to) => (row = to)} />{/key}
</Chart>
{#if known.step !== true && nextMergeStep !== null}
  <p class="muted first">The first merge is at step {nextMergeStep}. From then on there are a loss of the merged model, and steps to draw it against.</p>
{/if}

<style>
  .heading {
    display: flex;
    flex-wrap: wrap;
    align-items: baseline;
    gap: 0 var(--s4);
    font-size: var(--title);
    letter-spacing: -0.008em;
  }
  .fine {
    display: flex;
    flex-wrap: wrap;
    gap: var(--s2) var(--s4);
    color: var(--muted);
    font-size: var(--small);
  }
  label {
    display: inline-flex;
    align-items: center;
    gap: var(--s2);
    min-height: 1.5rem;
  }
  input {
    margin: 0;
    accent-color: var(--training);
  }
  input[type="range"] {
    width: 6rem;
  }
  .first {
    margin-top: var(--s2);
  }
  .readings {
    padding-top: var(--s3);
    font-size: var(--small);
  }
  .readings p {
    margin-bottom: var(--s1);
    font-weight: 600;
  }
  dl div {
    display: flex;
    justify-content: space-between;
    gap: var(--s2);
    padding: 0.3rem 0;
    border-top: 1px solid var(--line);
  }
  dt {
    color: var(--muted);
  }
  dd {
    font-weight: 500;
    white-space: nowrap;
  }
  .reading dd {
    font-size: var(--lead);
    line-height: 1.2;
  }
  .chosen dt {
    color: var(--training);
    font-weight: 600;
  }
  @media (max-width: 56rem) {
    dl {
      display: grid;
      grid-template-columns: repeat(auto-fit, minmax(8.5rem, 1fr));
      gap: 0 var(--s4);
    }
    .reading dd {
      font-size: inherit;
    }
  }
</style>

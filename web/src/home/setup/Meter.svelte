<script lang="ts">
  import type { SiteForm } from '../../../../src/energy/provider-page/site-form.ts';
  import type { MeterKind, MeterTest } from '../../../../src/energy/provider-page/types.ts';
  import { type Problem, postJson } from '../../data/api.ts';
  import Icon from '../../design/Icon.svelte';
  import { problemOf } from '../home.svelte.ts';
  import Refusal from '../Refusal.svelte';
  import { power } from '../units.ts';

  /** One meter's settings. After a successful test, its readings refresh until a setting changes. */
  let {
    meter = $bindable(),
    kind,
    location,
    peakW,
    remove,
  }: { meter: SiteForm['meters'][number]; kind: MeterKind | undefined; location: SiteForm['location']; peakW: number; remove: () => void } = $props();
  const id = $props.id();
  const REFRESH_MS = 3_000;
  /** Labels for a positive and a negative reading. */
  const LABELS: Readonly<Record<string, readonly string[]>> = {
    'grid-power': ['Grid import', 'Grid export'],
    'pv-power': ['Solar'],
    'battery-power': ['Battery discharging', 'Battery charging'],
    'battery-charge': ['State of charge'],
    'load-power': ['Home'],
    'compute-power': ['This machine'],
  };
  const isBasic = ({ key, isRequired }: MeterKind['settings'][number]): boolean => isRequired || key === 'host';
  let test = $state.raw<MeterTest>();
  let problem = $state<Problem>();
  let isReading = $state(false);
  let timer: ReturnType<typeof setTimeout> | undefined;
  /** Identifies the latest test, so that the result of an earlier one is dropped. */
  let latest = 0;
  const readings = $derived((test?.readings ?? []).filter(({ unit }) => unit !== 'Wh'));

  function stop() {
    clearTimeout(timer);
    latest++;
    isReading = false;
  }
  $effect(() => stop);

  function set(key: string, value: string) {
    stop();
    meter.settings[key] = value;
    [test, problem] = [undefined, undefined];
  }

  async function read() {
    stop();
    const own = latest;
    isReading = readings.length === 0;
    const { latitudeDeg, longitudeDeg } = location;
    const result = await postJson<MeterTest>('/v1/home/meters/test', { meter, location: { latitudeDeg, longitudeDeg }, peakW }).catch(problemOf);
    if (own !== latest) return;
    isReading = false;
    [test, problem] = 'readings' in result ? [result, undefined] : [undefined, result];
    if (readings.length > 0) timer = setTimeout(read, REFRESH_MS);
  }

  const labelOf = (key: string): string => key[0]!.toUpperCase() + key.slice(1).replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);
</script>

{#snippet field({ key, about, usual, isRequired, isSecret }: MeterKind['settings'][number])}
  <div class="labelled">
    <label for="{id}-{key}">{labelOf(key)}</label>
    <input
      id="{id}-{key}"
      class="field"
      type={isSecret ? 'password' : 'text'}
      autocomplete={isSecret ? 'new-password' : 'off'}
      autocapitalize="off"
      maxlength="4096"
      required={isRequired && meter.index === null}
      placeholder={isSecret && meter.index !== null ? 'unchanged' : (usual ?? '')}
      aria-describedby="{id}-{key}-about"
      bind:value={() => meter.settings[key] ?? '', (value) => set(key, value)}
    />
    <span id="{id}-{key}-about" class="muted small">{about}</span>
  </div>
{/snippet}

<section class="group" aria-label={kind?.name ?? meter.template}>
  <div class="spread">
    <h2>{kind?.name ?? meter.template}</h2>
    <button type="button" class="quiet" onclick={remove}><Icon name="remove" />Remove</button>
  </div>
  {#if kind === undefined}
    <p class="muted">Edit this meter’s settings in site.yaml.</p>
  {:else}
    {#if kind.notes !== null}<p class="muted">{kind.notes}</p>{/if}
    <div class="fields">{#each kind.settings.filter(isBasic) as setting (setting.key)}{@render field(setting)}{/each}</div>
    <details>
      <summary>More settings</summary>
      <div class="fields">{#each kind.settings.filter((each) => !isBasic(each)) as setting (setting.key)}{@render field(setting)}{/each}</div>
      <label class="check">
        <input type="checkbox" bind:checked={() => meter.settings.sign === '-1', (isReversed) => set('sign', isReversed ? '-1' : '')} />
        Reverse the sign, if import and export are swapped
      </label>
    </details>
  {/if}
  <div class="actions">
    <button type="button" class="button" onclick={read}>Test meter</button>
    <span class="verdict" role="status">
      {#if isReading}Reading…{:else if test?.problems.length === 0 && readings.length > 0}<Icon name="good" />The readings are consistent.{/if}
    </span>
  </div>
  {#if readings.length > 0}
    <dl class="fields">
      {#each readings as { quantity, value, unit }, i (i)}
        <div>
          <dt class="muted small">{LABELS[quantity]?.at(value < 0 ? -1 : 0) ?? labelOf(quantity)}</dt>
          <dd data-reading={quantity}>{unit === 'W' ? `${value < 0 && LABELS[quantity]?.length !== 2 ? '−' : ''}${power(value)}` : `${Math.round(value)} ${unit}`}</dd>
        </div>
      {/each}
    </dl>
  {/if}
  <Refusal {problem} />
  {#each test?.problems ?? [] as detail (detail)}<Refusal problem={{ detail }} />{/each}
  {#each test?.notes ?? [] as note, i (i)}<p class="muted small">{note}</p>{/each}
</section>

<style>
  summary {
    color: var(--muted);
    cursor: pointer;
  }
  details > :not(summary) {
    margin-top: var(--s3);
  }
  .verdict {
    display: inline-flex;
    align-items: center;
    gap: var(--s1);
  }
  .verdict :global(svg) {
    color: var(--battery);
  }
  dl {
    grid-template-columns: repeat(auto-fit, minmax(6.5rem, 1fr));
  }
  dd {
    font-size: var(--title);
    font-weight: 600;
  }
</style>

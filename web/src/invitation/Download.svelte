<script lang="ts">
  import { platformText } from '../../../src/api/schemas/archive-text.ts';
  import type { ArchiveView } from '../../../src/api/schemas/archives.ts';
  import { bytes } from '../../../src/util/format.ts';
  import { ApiError, request } from '../data/api.ts';
  import Icon from '../design/Icon.svelte';

  /** One archive, with its size and checksum. */
  const { archive, isPrimary = false, chosen }: { archive: ArchiveView; isPrimary?: boolean; chosen: () => void } = $props();
  const href = $derived(`/v1/archives/${encodeURIComponent(archive.name)}`);
  let refusal = $state<string>();

  /** A browser does not show why a download was refused, so the page asks first. */
  async function download(event: MouseEvent) {
    event.preventDefault();
    chosen();
    refusal = undefined;
    try {
      await request(href, { method: 'HEAD' });
      location.assign(href);
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      refusal =
        error.problem.status === 429
          ? 'Too many downloads are in progress. Try again in a few minutes.'
          : 'The server cannot send this file right now. Reload the page in a few minutes.';
    }
  }
</script>

<div>
  <a class={['button', { primary: isPrimary }]} {href} onclick={download}><Icon name="download" />Download for {platformText(archive)}</a>
  {#if refusal !== undefined}<p role="alert">{refusal}</p>{/if}
  <p class="small muted">Version {archive.version} · {bytes(archive.bytes)}<br />SHA-256 checksum: <code>{archive.sha256}</code></p>
</div>

<style>
  div {
    display: grid;
    justify-items: start;
    gap: var(--s2);
  }
  a {
    min-height: 2.75rem;
    white-space: normal;
  }
  [role="alert"] {
    color: var(--problem);
  }
</style>

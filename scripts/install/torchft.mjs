/** Installs torchft from PyPI into `.heliotrope/torchft`, for the benchmarks that compare with it. */
import { installBeside } from './beside-pytorch.mjs';

/** torchft 0.2.0 is installed with the OpenTelemetry release that it was built for. */
const PACKAGES = ['torchft==0.2.0', 'opentelemetry-sdk==1.39.1', 'opentelemetry-exporter-otlp-proto-http==1.39.1'];

/**
 * @param {string} base a Python that has PyTorch
 * @returns {string} a Python that has torchft and all packages of `base`
 */
export const installTorchft = (base) => installBeside('torchft', base, PACKAGES);

// Numbers and times as text. An unknown value is a dash.

export const DASH = "–";

const known = (show) => (value) => (value == null ? DASH : show(value));
const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });

export const count = known(whole.format);
export const share = known((thousandths) => `${(thousandths / 10).toFixed(thousandths < 100 ? 1 : 0)} %`);
export const size = known((kib) => (kib < 1024 ? `${kib} KiB` : `${(kib / 1024).toFixed(1)} MiB`));
export const micros = known((us) => (us < 1000 ? `${Math.round(us)} µs` : `${Number((us / 1000).toFixed(1))} ms`));

export const duration = known((seconds) => {
  const units = [[86400, "days"], [3600, "h"], [60, "min"]];
  const [length, unit] = units.find(([length]) => seconds >= 2 * length) ?? [1, "s"];
  return `${Math.floor(seconds / length)} ${unit}`;
});

/** Local time, with the date unless it is today. */
export const time = known((ms) => {
  const date = new Date(ms);
  return date.toDateString() === new Date().toDateString() ? date.toLocaleTimeString() : date.toLocaleString();
});

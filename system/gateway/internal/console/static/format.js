// This module formats quantities for display.

import { now } from "./api.js";

const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];

// none is shown in place of a value that does not exist or is unknown.
export const none = "–";

export function bytes(n) {
  let unit = 0;
  for (; n >= 1023.5 && unit < units.length - 1; unit++) n /= 1024;
  return `${Number(n.toFixed(unit === 0 || n >= 100 ? 0 : 1))} ${units[unit]}`;
}

export function rate(bytesPerSecond) {
  return `${bytes(bytesPerSecond)}/s`;
}

export function count(n) {
  return Math.round(n).toLocaleString("en-US");
}

export function plural(n, one, many = `${one}s`) {
  return `${count(n)} ${n === 1 ? one : many}`;
}

// percent formats a fraction. It shows 0% and 100% only if they are exact.
export function percent(fraction, digits = 0) {
  if (!Number.isFinite(fraction)) return none;
  if (fraction <= 0 || fraction >= 1) return fraction <= 0 ? "0%" : "100%";
  const step = 10 ** -digits;
  return 100 * fraction < step ? `<${step}%` : `${Math.min(100 * fraction, 100 - step).toFixed(digits)}%`;
}

export function duration(ms) {
  const s = Math.max(0, Math.round(ms / 1000));
  if (s < 60) return `${s} s`;
  if (s < 3600) return `${Math.floor(s / 60)} min ${s % 60} s`;
  if (s < 86400) return `${Math.floor(s / 3600)} h ${Math.floor(s / 60) % 60} min`;
  return `${Math.floor(s / 86400)} d ${Math.floor(s / 3600) % 24} h`;
}

// goDuration drops the zero units of a duration such as "48h0m0s".
export function goDuration(text) {
  return text.replace(/(?<=m)0s$/, "").replace(/(?<=h)0m$/, "");
}

// age returns the time since an RFC 3339 timestamp.
export function age(timestamp) {
  return timestamp ? duration(now() - Date.parse(timestamp)) : none;
}

const pad = (n) => String(n).padStart(2, "0");

// clock and dateTime use the browser's time zone.
export function clock(time) {
  const t = new Date(time);
  return `${pad(t.getHours())}:${pad(t.getMinutes())}:${pad(t.getSeconds())}`;
}

export function dateTime(time) {
  const t = new Date(time);
  return time ? `${t.getFullYear()}-${pad(t.getMonth() + 1)}-${pad(t.getDate())} ${clock(t).slice(0, 5)}` : none;
}

export function capitalize(text) {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

export function sum(items, of) {
  return items.reduce((total, item) => total + of(item), 0);
}

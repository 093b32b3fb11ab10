//! The program `replay`, on files as people have them.

use std::process::Command;

const HEADER: &str = "TIMESTAMP,ContextTokens,GeneratedTokens";

/// Four calls a second, which want about 390 000 tokens a minute. Answers have 200 tokens on average, and up to 840. Each
/// `service` has other calls.
fn rows(service: u64, minutes: u64) -> Vec<String> {
    let row = |call: u64| {
        let dice = (service * 1_440 + call + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40;
        let output = 10 + dice % 199 * (dice % 211) / 50;
        let (minute, second, hundredths) = (call / 240, call / 4 % 60, call % 4 * 25);
        format!(
            "2023-11-16 18:{minute:02}:{second:02}.{hundredths:02}00000,{},{output}",
            900 + dice % 997
        )
    };
    (0..minutes * 240).map(row).collect()
}

fn file(rows: &[String]) -> String {
    format!("{HEADER}\n{}", rows.join("\n"))
}

/// The cells of each row of the table, or the error.
fn replay(files: &[&[u8]], flags: &str) -> Result<Vec<Vec<String>>, String> {
    let folder = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_replay"));
    for (number, bytes) in files.iter().enumerate() {
        let name = format!("{number}.csv");
        std::fs::write(folder.path().join(&name), bytes).unwrap();
        command.arg(name);
    }
    let output = command
        .current_dir(&folder)
        .args(flags.split(' '))
        .output()
        .unwrap();
    if !output.status.success() {
        assert!(output.stdout.is_empty());
        return Err(String::from_utf8(output.stderr).unwrap());
    }
    let cells = |row: &str| {
        row.trim_matches(['|', ' '])
            .split(" | ")
            .map(String::from)
            .collect()
    };
    Ok(String::from_utf8(output.stdout)
        .unwrap()
        .lines()
        .skip(2)
        .map(cells)
        .collect())
}

fn number(cell: &str) -> f64 {
    cell.parse().unwrap()
}

#[test]
fn a_trace_uses_the_cap_without_429s() {
    let traces = [0, 1].map(|service| file(&rows(service, 6)));
    let traces = traces.each_ref().map(String::as_bytes);
    let flags = "--cap 600000 --from-minute 1 --minutes 4 --weights 9,1 --speed 10";
    let table = replay(&traces, flags).unwrap();
    assert_eq!(table.len(), 3);
    for row in table {
        assert_eq!(row[1..3], ["1920", "0"], "{row:?}");
        assert!(number(&row[3]) <= 0.1 && number(&row[4]) >= 96.0, "{row:?}");
        let median = |waits: &str| number(waits.split(',').next().unwrap());
        assert!(median(&row[5]) < median(&row[6]), "{row:?}");
    }
    let before = replay(&traces, &format!("{flags} --rules 3 --counts end")).unwrap();
    assert!(number(&before[0][3]) > 1.0, "{before:?}");
}

#[test]
fn a_spreadsheets_file_plays_like_a_plain_one() {
    let rows = rows(0, 1);
    let exported = |row: &String| {
        let [at, input, output] = row.split(',').collect::<Vec<_>>().try_into().unwrap();
        let at = at.replace(" 18", "T20");
        format!("{output},\"a, b\", {input} ,\"{at}+02:00\"\r\n")
    };
    let exported: String = rows.iter().rev().map(exported).collect();
    let exported =
        format!("\u{feff}generatedtokens,Note,ContextTokens,Timestamp\r\n{exported}\r\n");
    let flags = "--cap 200000 --counts end";
    let plain = replay(&[file(&rows).as_bytes()], flags).unwrap();
    assert_eq!(replay(&[exported.as_bytes()], flags), Ok(plain));
}

#[test]
fn a_call_above_the_cap_is_rejected_and_a_pause_of_years_takes_no_time() {
    let trace = format!(
        "{HEADER}\n2020-01-01 00:00:00,2000,1\n2020-01-01 00:00:01,0,0\n2024-01-01 00:00:00,5,1"
    );
    let table = replay(&[trace.as_bytes()], "--cap 1000 --counts end").unwrap();
    assert_eq!(table[0][..5], ["at the end", "2", "1", "0.00", "-"]);
}

#[test]
fn what_cannot_be_played_is_refused_with_its_place() {
    let good = "2023-11-16 18:00:00,1,50";
    let after = |row: &str| format!("{HEADER}\r\n{good}\r\n\r\n{row}\r\n").into_bytes();
    for (bytes, flags, said) in [
        (
            after("yesterday,1,1"),
            "",
            "\"0.csv\": line 4: TIMESTAMP is \"yesterday\"",
        ),
        (
            after("2023-11-16 18:00:00,-1,1"),
            "",
            "line 4: ContextTokens is \"-1\"",
        ),
        (
            after("2023-11-16 18:00:00,1,\x1b[0m"),
            "",
            "line 4: GeneratedTokens is \"\\u{1b}[0m\"",
        ),
        (
            after("2023-11-16 18:00:00,1,200,1"),
            "",
            "line 4: it has 4 fields",
        ),
        (good.into(), "", "no column TIMESTAMP"),
        (Vec::new(), "", "no column TIMESTAMP"),
        (HEADER.into(), "", "it has no calls"),
        (vec![0x1f, 0x8b, 8, 0], "", "unpack it with gunzip"),
        (after(good), " missing.csv", "cannot read \"missing.csv\""),
        (
            after(good),
            " --from-minute 1",
            "the calls lie in minutes 0 to 0",
        ),
        (
            after(good),
            " --max-tokens 49",
            "50 tokens of output; raise --max-tokens",
        ),
        (
            after(good),
            " --weights 9,1",
            "--weights needs one number for each file",
        ),
    ] {
        let error = replay(&[&bytes], &format!("--cap 1000{flags}")).unwrap_err();
        assert!(error.contains(said), "{error}");
    }
}
